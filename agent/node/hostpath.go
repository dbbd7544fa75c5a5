package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strconv"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/hostdata"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/volume"
)

// hostPathPoll is how often the host paths of a Pod are read.
const hostPathPoll = 10 * time.Second

// hostPathWatch is the state of the polling of a Pod's host paths.
type hostPathWatch struct {
	due     time.Time
	polling atomic.Bool
	awaited atomic.Pointer[string] // a required path that was missing at the last start
	lost    atomic.Pointer[string] // a path whose files had vanished at the last start
	created atomic.Pointer[string] // a path that was created for a Compose service
}

// A hostMount is a container's use of a host path that may hold data.
type hostMount struct{ path, user string }

func hostUser(pod *corev1.Pod, name string) string { return string(pod.UID) + "/" + name }

func (w *podWorker) hostMounts(pod *corev1.Pod) (mounts []hostMount) {
	for _, member := range containerspec.Members(pod) {
		user := hostUser(pod, member.Name)
		if member.Role == containerspec.RoleInit { // it runs to completion, and keeps no mount
			user = ""
		}
		for _, m := range member.VolumeMounts {
			source := w.hostPathOf(pod, containerspec.VolumeNamed(pod, m.Name))
			if source != "" && hostdata.Tracks(path.Clean(source)) {
				mounts = append(mounts, hostMount{path: path.Clean(source), user: user})
			}
		}
	}
	return mounts
}

// hostPathOf returns the host path that a volume names, directly or through a PersistentVolume. It
// returns "" for other volumes, and for a path that the Pod may not mount.
func (w *podWorker) hostPathOf(pod *corev1.Pod, v *corev1.Volume) string {
	switch {
	case v == nil:
		return ""
	case v.HostPath != nil && w.mayMountHostPaths(pod):
		return v.HostPath.Path
	case core.ClaimOf(pod, v) == "":
		return ""
	}

	bound, err := core.PodVolumeOf(pod, core.ClaimOf(pod, v))
	if err != nil || bound.Manual == nil || bound.Manual.Server != "" { // the mount reports the error
		return ""
	}
	return bound.Manual.Path
}

// mountHost calls mount for a container's host path, unless that is being restored, or the mount would
// create a required path or replace files that have vanished.
func (w *podWorker) mountHost(pod *corev1.Pod, id container.ID, source string, kind volume.HostType, mount func() (string, error)) (string, error) {
	clean := path.Clean(source)
	if check := w.node.cfg.CheckHostMount; check != nil {
		if err := check(clean); err != nil {
			return "", err
		}
	}

	tracker := w.node.hostData
	w.observeHostPath(pod, clean)

	for _, required := range w.node.podConfig.RequiredHostPaths(pod.Namespace) {
		if hostpaths.Within(clean, required) && isMissing(required) {
			w.hostPaths.awaited.Store(&required)
			return "", fmt.Errorf("%s does not exist on node %s; mount its disk, or create it", required, w.node.cfg.Name)
		}
	}

	isService := pod.Annotations[podspec.AnnotationNetworks] != ""
	isCreatedOnDemand := kind == volume.HostDirectoryOrCreate || kind == volume.HostFileOrCreate
	acceptsEmpty := isCreatedOnDemand && !isService // a Compose file does not choose the type
	if tracker.HasVanished(clean) && !acceptsEmpty {
		w.hostPaths.lost.Store(&clean)
		return "", fmt.Errorf(`%s on node %s had files, and has vanished; mount its disk, or see "skein status" for how to start without them`,
			clean, w.node.cfg.Name)
	}

	isNew := isService && isMissing(clean)
	mounted, err := mount()
	if err != nil {
		return "", err
	}

	if isNew {
		w.hostPaths.created.Store(&clean)
	}
	w.observeHostPath(pod, clean) // it may just have been created
	tracker.Mounted(clean, hostUser(pod, id.Name))
	return mounted, nil
}

// observeHostPath updates the record of a path, unless that leads through a link that the Pod may not follow.
// The files behind such a link have never been the Pod's.
func (w *podWorker) observeHostPath(pod *corev1.Pod, name string) {
	if !w.node.podConfig.Allowed(pod.Namespace).HostPaths {
		local, _ := object.PlacementsOn(w.node.cfg.Replica.Store(), w.node.cfg.Name) // grantOf reports errors
		if _, err := volume.ResolveHost(name, placement.UntrustedIn(local)); err != nil {
			return
		}
	}
	w.node.hostData.Observe(name, w.node.cfg.Now())
}

// VanishedHostPath returns a path in a directory, or the directory itself, that had files and has
// vanished. It returns "" if there is none.
func (n *Node) VanishedHostPath(dir string) string { return n.hostData.FindVanished(dir, n.cfg.Now()) }

// LastDiskOfHostPath returns the mount point of the disk that last had the files of a path, or "".
func (n *Node) LastDiskOfHostPath(path string) string { return n.hostData.LastDisk(path) }

// ExpectHostPath keeps containers from starting on a path while that has no files. If isStandIn is set, the
// present contents of the path do not count.
func (n *Node) ExpectHostPath(path string, isStandIn bool) {
	if isStandIn {
		n.hostData.Reject(path, n.cfg.Now())
	}
	n.hostData.Expect(path, n.cfg.Now())
}

// ForgetHostPaths accepts the present files of the paths that match, which a restore has written.
func (n *Node) ForgetHostPaths(match func(path string) bool) { n.hostData.Forget(match) }

// RetryMounts ends the backoff of the containers that wait for a host path.
func (n *Node) RetryMounts() { n.podConfig.Changed.Notify() }

func isMissing(name string) bool {
	_, err := os.Stat(name)
	return errors.Is(err, fs.ErrNotExist)
}

// syncHostPaths starts a poll of the Pod's host paths if one is due, and returns the time of the next.
func (w *podWorker) syncHostPaths(pod *corev1.Pod) time.Time {
	mounts := w.hostMounts(pod)
	if len(mounts) == 0 {
		return time.Time{}
	}

	if until, err := strconv.ParseInt(pod.Annotations[hostpaths.AnnotationAccept], 10, 64); err == nil {
		for _, m := range mounts {
			w.node.hostData.Accept(m.path, until)
		}
	}

	watch := &w.hostPaths
	if lost := watch.lost.Load(); lost != nil && !w.node.hostData.HasVanished(*lost) {
		watch.lost.Store(nil)
		w.node.podConfig.Changed.Notify() // ends the backoff
	}

	if time.Now().Before(watch.due) {
		return watch.due
	}
	watch.due = time.Now().Add(hostPathPoll)
	if watch.polling.CompareAndSwap(false, true) {
		go w.pollHostPaths(pod, mounts) // not awaited, because a network file system may hang
	}
	return watch.due
}

func (w *podWorker) pollHostPaths(pod *corev1.Pod, mounts []hostMount) {
	defer w.hostPaths.polling.Store(false)

	before := w.describeVanished(pod)
	for _, m := range mounts {
		w.observeHostPath(pod, m.path)
	}
	if w.describeVanished(pod) != before {
		w.wake()
	}

	if awaited := w.hostPaths.awaited.Load(); awaited != nil && !isMissing(*awaited) {
		w.hostPaths.awaited.Store(nil)
		w.node.podConfig.Changed.Notify() // ends the backoff
	}
}

// describeVanished returns the message of hostpaths.ConditionVanished, or "". It names the first such path.
func (w *podWorker) describeVanished(pod *corev1.Pod) string {
	for _, m := range w.hostMounts(pod) {
		loss, lost := w.node.hostData.Loss(m.path, m.user)
		if !lost {
			continue
		}

		subject := "host path " + loss.Path + " on node " + w.node.cfg.Name
		if loss.Returned {
			return subject + " has its files again, but the Pod uses the directory that replaced it; save what it has written there, and restart it"
		}

		text := subject + " had files, and has vanished; check that its disk is mounted"
		if w.hostPaths.awaited.Load() != nil {
			return text
		}
		return fmt.Sprintf(`%s; to continue with what is there now, run "skein annotate pod/%s -n %s --overwrite %s=%d"`,
			text, pod.Name, pod.Namespace, hostpaths.AnnotationAccept, loss.Since)
	}
	return ""
}

// hostPathCondition returns the condition hostpaths.ConditionVanished, or nil.
func (w *podWorker) hostPathCondition(pod *corev1.Pod) *corev1.PodCondition {
	c := &corev1.PodCondition{Type: hostpaths.ConditionVanished, Status: corev1.ConditionTrue, Message: w.describeVanished(pod)}
	c.LastTransitionTime.Time = w.node.cfg.Now().Truncate(time.Second)
	if c.Message != "" {
		return c
	}

	created := w.hostPaths.created.Load()
	if created == nil {
		return nil
	}
	c.Status = corev1.ConditionFalse
	c.Message = "host path " + *created + " did not exist on node " + w.node.cfg.Name + ", so it started empty"
	return c
}
