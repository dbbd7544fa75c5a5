package node

import (
	"context"
	"path"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/runtime/container"
)

// A DockerGuard holds back the containers of a project that Docker owns or runs.
type DockerGuard interface {
	// Check returns why no container of a namespace may start now, or nil.
	Check(namespace string) error
	// Begin is the last Check before a start. After a success, done must be called when the start has ended.
	Begin(namespace string) (done func(), _ error)
}

const (
	reasonDocker = "WaitingForDocker"
	// dockerRetry is how often a held container checks again without being woken.
	dockerRetry = 2 * time.Second
)

// heldForDocker reports whether the guard holds back a container, and updates its waiting reason.
func (w *podWorker) heldForDocker(pod *corev1.Pod, name string) bool {
	if w.node.cfg.Docker == nil {
		return false
	}

	if err := w.node.cfg.Docker.Check(pod.Namespace); err != nil {
		w.waitingReasons[name] = &waitingReason{reasonDocker, err.Error()}
		return true
	}
	if why := w.waitingReasons[name]; why != nil && why.reason == reasonDocker {
		delete(w.waitingReasons, name)
	}
	return false
}

// beginStart returns errUnwanted if the guard has begun to hold back a container since heldForDocker. A
// debug container only joins a Pod that runs already.
func (n *Node) beginStart(pod *corev1.Pod, name string) (done func(), _ error) {
	if n.cfg.Docker == nil || podspec.EphemeralContainer(&pod.Spec, name) != nil {
		return func() {}, nil
	}

	done, err := n.cfg.Docker.Begin(pod.Namespace)
	if err != nil {
		return nil, errUnwanted
	}
	return done, nil
}

// WakeNamespace triggers a sync of the Pods of a namespace.
func (n *Node) WakeNamespace(namespace string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, w := range n.workers {
		if w.key.Namespace == namespace {
			w.wake()
		}
	}
}

// RunsNamespace reports whether a container of a namespace may be running. One whose Pod was deleted may
// be of any namespace.
func (n *Node) RunsNamespace(ctx context.Context, namespace string) bool {
	statuses, err := n.cfg.Driver.List(ctx)
	if err != nil {
		return true
	}

	unrelated := map[string]bool{}
	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		unrelated[row.UID] = row.Key.Namespace != namespace
	}
	return slices.ContainsFunc(statuses, func(s container.Status) bool { return s.State == container.Running && !unrelated[s.ID.Pod] })
}

// Readers returns the host paths that the running containers have mounted.
func (n *Node) Readers(ctx context.Context) (readers []dockerproject.Reader) {
	statuses, _ := n.cfg.Driver.List(ctx) // the Pods report a failing driver
	pids := map[container.ID]int{}
	for _, s := range statuses {
		if s.State == container.Running {
			pids[container.ID{Pod: s.ID.Pod, Name: s.ID.Name}] = s.PID
		}
	}

	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			continue // its worker reports that
		}
		for _, member := range containerspec.Members(pod) {
			if pid := pids[container.ID{Pod: row.UID, Name: member.Name}]; pid != 0 {
				readers = append(readers, readersOf(pod, member, pid)...)
			}
		}
	}
	return readers
}

func readersOf(pod *corev1.Pod, member containerspec.Member, pid int) (readers []dockerproject.Reader) {
	for _, m := range member.VolumeMounts {
		v := containerspec.VolumeNamed(pod, m.Name)
		if v == nil || v.HostPath == nil || m.SubPathExpr != "" {
			continue
		}
		readers = append(readers, dockerproject.Reader{
			Name: "Pod " + pod.Namespace + "/" + pod.Name, Restart: "skein delete pod/" + pod.Name + " -n " + pod.Namespace,
			PID: pid, Source: path.Join(v.HostPath.Path, m.SubPath), Target: m.MountPath,
		})
	}
	return readers
}
