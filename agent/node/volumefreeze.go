package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/runtime/container"
)

// ErrVolumeTaken is returned if a Pod starts to use a volume while its final changes are being
// read.
var ErrVolumeTaken = errors.New("a Pod started using the volume in the meantime")

// volumePods returns the Pods of this node that use any of the volumes, sorted by name.
func (n *Node) volumePods(ids ...string) ([]*corev1.Pod, error) {
	var out []*corev1.Pod
	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		pod, err := object.Shared[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if usesAny(pod, ids) {
			out = append(out, pod.DeepCopy())
		}
	}
	slices.SortFunc(out, func(a, b *corev1.Pod) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return out, nil
}

// HasUsers reports whether a Pod of this node uses any of the volumes; see usesAny.
func (n *Node) HasUsers(ids []string) (bool, error) {
	pods, err := n.volumePods(ids...)
	return len(pods) > 0, err
}

// usesAny reports whether a Pod uses one of the volumes. As in freeze.Pods, an ID may be a host path.
func usesAny(pod *corev1.Pod, ids []string) bool {
	if slices.ContainsFunc(ids, func(id string) bool { return !path.IsAbs(id) && core.UsesVolume(pod, id) }) {
		return true
	}
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return writesToAny(pod, &v, ids) })
}

// writesToAny reports whether a volume lets a Pod write to one of the host paths among ids. Only agents that
// monitor or manage the node mount its system directories, so those do not count.
func writesToAny(pod *corev1.Pod, v *corev1.Volume, ids []string) bool {
	if v.HostPath == nil {
		return false
	}

	source := path.Clean(v.HostPath.Path)
	overlaps := func(id string) bool {
		contains := hostpaths.Within(id, source) && !hostpaths.IsSystem(source, source)
		return path.IsAbs(id) && (contains || hostpaths.Within(source, id))
	}
	writes := func(m containerspec.Member) bool {
		return slices.ContainsFunc(m.VolumeMounts, func(mount corev1.VolumeMount) bool { return mount.Name == v.Name && !mount.ReadOnly })
	}
	return slices.ContainsFunc(ids, overlaps) && slices.ContainsFunc(containerspec.Members(pod), writes)
}

// VolumeImages returns the images of the Pods that use a volume. The result maps each image
// reference to its pinned digest, or to "" if the Pod does not pin the image.
func (n *Node) VolumeImages(id string) (map[string]string, error) {
	pods, err := n.volumePods(id)
	if err != nil {
		return nil, err
	}
	out := map[string]string{}
	for _, pod := range pods {
		if finished(pod) {
			continue
		}
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			digest := object.PinnedImage(pod, c.Name)
			out[object.ResolveImage(n.cfg.Replica.Store(), pod.Namespace, c.Image, digest)] = digest
		}
	}
	return out, nil
}

// volumeUsers returns the UIDs of the Pods with running containers that may write to any of the
// volumes. A Pod that is no longer in the store is assumed to use every volume.
func (n *Node) volumeUsers(ctx context.Context, ids ...string) ([]string, error) {
	statuses, err := n.cfg.Driver.List(ctx)
	if err != nil {
		return nil, err
	}
	unrelated := map[string]bool{}
	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		unrelated[row.UID] = true
	}
	users, err := n.volumePods(ids...)
	if err != nil {
		return nil, err
	}
	for _, pod := range users {
		delete(unrelated, string(pod.UID))
	}
	var out []string
	for _, s := range statuses {
		if s.State == container.Running && !unrelated[s.ID.Pod] && !slices.Contains(out, s.ID.Pod) {
			out = append(out, s.ID.Pod)
		}
	}
	return out, nil
}

// VolumeUsed reports whether a local Pod uses the volume or may be about to start using it.
func (n *Node) VolumeUsed(ctx context.Context, id string) (bool, error) {
	pods, err := n.volumePods(id)
	if err != nil || slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return !finished(p) && !n.hasRemovedContainers(p.UID) }) {
		return true, err
	}
	if n.mayStartWithVolume(id) {
		return true, nil
	}
	users, err := n.volumeUsers(ctx, id)
	return len(users) > 0, err
}

// VolumesFreed returns a channel that is signaled when the containers of a terminating Pod have
// been removed. The result of VolumeUsed may then have changed. The channel supports only one
// receiver.
func (n *Node) VolumesFreed() <-chan struct{} { return n.containersRemoved.C() }

// hasRemovedContainers reports whether all of a Pod's containers are removed and no more will
// start, although the Pod may still be in the store.
func (n *Node) hasRemovedContainers(uid types.UID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	w := n.workers[uid]
	return w != nil && w.containersRemoved.Load()
}

// mayStartWithVolume reports whether a worker is still handling a Pod that uses the volume. A Pod
// that was deleted before it ran may be in the middle of starting a container.
func (n *Node) mayStartWithVolume(id string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, w := range n.workers {
		if pod := w.seen.Load(); pod != nil && !finished(pod) && !w.containersRemoved.Load() && core.UsesVolume(pod, id) {
			return true
		}
	}
	return false
}

// FreezeVolumes pauses all Pods that use any of the volumes and calls work. It resumes the Pods
// when work returns or after timeout, whichever comes first. It fails if another Pod starts to use
// one of the volumes meanwhile.
func (n *Node) FreezeVolumes(ctx context.Context, ids []string, timeout time.Duration, work func(context.Context) error) error {
	stopWatch := n.startWatches.watch()
	defer stopWatch()
	users, err := n.volumeUsers(ctx, ids...)
	if err != nil {
		return err
	}
	if len(users) == 0 {
		err = work(ctx)
	} else {
		affected := n.withNeighbors(users)
		n.setFrozenUntil(affected, time.Now().Add(timeout))
		err = n.cfg.Driver.Freeze(ctx, users, timeout, work)
		n.setFrozenUntil(affected, time.Now())
	}
	if err != nil {
		return err
	}
	current, err := n.volumeUsers(ctx, ids...)
	for _, pod := range stopWatch() { // these may have written and exited already
		if usesAny(pod, ids) {
			current = append(current, string(pod.UID))
		}
	}
	if err == nil && slices.ContainsFunc(current, func(uid string) bool { return !slices.Contains(users, uid) }) {
		return ErrVolumeTaken
	}
	return err
}

// NoteFreeze implements freeze.Meter.
func (n *Node) NoteFreeze(ids []string, took time.Duration) {
	n.volumeMeter.NoteFreeze(slices.DeleteFunc(slices.Clone(ids), path.IsAbs), took)
}

// withNeighbors adds the other local Pods of their namespaces to a list of UIDs. The health check of an
// application often needs its database.
func (n *Node) withNeighbors(uids []string) []string {
	rows := n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name))
	namespaces := map[string]bool{}
	for _, row := range rows {
		if slices.Contains(uids, row.UID) {
			namespaces[row.Key.Namespace] = true
		}
	}

	all := slices.Clone(uids)
	for _, row := range rows {
		if namespaces[row.Key.Namespace] {
			all = append(all, row.UID)
		}
	}
	return all
}

// setFrozenUntil makes the Pods ignore failures of probes that start before until.
func (n *Node) setFrozenUntil(pods []string, until time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, uid := range pods {
		if w := n.workers[types.UID(uid)]; w != nil {
			w.frozenUntil.Store(&until)
		}
	}
}

// frozenSince reports whether the Pod was frozen at or after the given time.
func (w *podWorker) frozenSince(since time.Time) bool {
	until := w.frozenUntil.Load()
	if until != nil && !since.After(*until) {
		return true
	}
	return w.frozenByLeaseSince(since)
}

// LockVolumes waits until no other caller has locked any of the volumes, and then locks them. It is
// safe to call unlock twice.
func (n *Node) LockVolumes(ctx context.Context, ids []string) (unlock func(), err error) {
	return n.hookLocks.Lock(ctx, ids)
}

// copyHookTimeout bounds a before-copy or after-copy hook. It is long because a hook may dump a
// database.
const copyHookTimeout = 30 * time.Minute

// VolumeHook runs the hook command that the given Pod annotation holds, once for each volume. The
// command runs in the first running Pod that uses the volume and has the annotation, in the first
// container that mounts the volume. If a Pod uses several of the volumes, the command runs only
// once. VolumeHook reports whether it found a command.
func (n *Node) VolumeHook(ctx context.Context, ids []string, annotation string) (ran bool, err error) {
	pods, err := n.volumePods(ids...)
	if err != nil {
		return false, err
	}
	var errs []error
	for _, pod := range pods {
		text, ok := pod.Annotations[annotation]
		name := mountingContainer(pod, ids)
		if !ok || name == "" || finished(pod) || pod.DeletionTimestamp != nil {
			continue
		}
		if _, err := n.runningContainer(string(pod.UID), name); errors.Is(err, container.ErrNotFound) {
			continue // the container is about to start, or is in backoff
		}
		if annotation == storage.AnnotationBeforeCopy {
			n.records.markAfterCopy(pods)
		}
		args, err := storage.CopyCommand(text)
		if err == nil {
			err = n.runHook(ctx, pod, name, args)
		}
		ran = true
		errs = append(errs, err)
		ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return usesAny(pod, []string{id}) })
	}
	if annotation == storage.AnnotationAfterCopy && ctx.Err() == nil {
		for _, pod := range pods {
			n.records.unmarkAfterCopy(pod.UID)
		}
	}
	return ran, errors.Join(errs...)
}

func (n *Node) runHook(ctx context.Context, pod *corev1.Pod, name string, args []string) error {
	ctx, cancel := context.WithTimeout(ctx, copyHookTimeout)
	defer cancel()
	var out tail
	code, err := n.PodExec(ctx, string(pod.UID), name, container.ExecSpec{Args: args, Stdout: &out, Stderr: &out})
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return context.Cause(ctx)
	case ctx.Err() != nil:
		return fmt.Errorf("command in pod/%s timed out after %v", pod.Name, copyHookTimeout)
	case err != nil:
		return fmt.Errorf("command in pod/%s: %w", pod.Name, err)
	case code != 0:
		return fmt.Errorf("command in pod/%s exited with code %d: %s", pod.Name, code, out.last())
	}
	return nil
}

// mountingContainer returns the first container of a Pod that mounts any of the volumes.
func mountingContainer(pod *corev1.Pod, ids []string) string {
	names := map[string]bool{}
	for i := range pod.Spec.Volumes {
		names[pod.Spec.Volumes[i].Name] = writesToAny(pod, &pod.Spec.Volumes[i], ids)
		if claim := core.ClaimOf(pod, &pod.Spec.Volumes[i]); claim != "" {
			v, err := core.PodVolumeOf(pod, claim)
			names[pod.Spec.Volumes[i].Name] = err == nil && slices.Contains(ids, v.ID)
		}
	}
	for _, m := range containerspec.Members(pod) {
		if m.Role != containerspec.RoleInit && slices.ContainsFunc(m.VolumeMounts, func(v corev1.VolumeMount) bool { return names[v.Name] }) {
			return m.Name
		}
	}
	return ""
}

// maxTail is how many bytes of a command's output are kept.
const maxTail = 512

// tail keeps the last bytes written to it. A command's stdout and stderr may write concurrently. It
// must not embed the Buffer: io.Copy would call ReadFrom, which bypasses the lock.
type tail struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text.Write(p[max(0, len(p)-maxTail):])
	t.text.Next(max(0, t.text.Len()-maxTail))
	return len(p), nil
}

// last returns the last line.
func (t *tail) last() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	lines := strings.Split(strings.TrimSpace(strings.ToValidUTF8(t.text.String(), "?")), "\n")
	return strings.TrimSpace(lines[len(lines)-1])
}
