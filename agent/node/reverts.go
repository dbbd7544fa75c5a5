package node

import (
	"context"
	"maps"
	"path"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/datause"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container"
)

// Reverts holds the host paths and directory volumes that are being reverted to a snapshot.
type Reverts interface {
	// CheckUses returns an error if a Pod must not start with these uses.
	CheckUses([]datause.Use) error
	// WatchReverts is like the method of freeze.Guard.
	WatchReverts(ids []string) (check func() error)
}

// startingPods has the Pods with a container that is starting. A start is added before it checks the holds,
// so a revert that has set its hold and then calls DataUses misses none. The zero value is ready to use.
type startingPods struct {
	mu   sync.Mutex
	pods map[*int]*corev1.Pod // one key for each start
}

func (s *startingPods) add(pod *corev1.Pod) (done func()) {
	key := new(int)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pods == nil {
		s.pods = map[*int]*corev1.Pod{}
	}
	s.pods[key] = pod

	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.pods, key)
	}
}

func (s *startingPods) list() []*corev1.Pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.pods))
}

func (n *Node) checkReverts(pod *corev1.Pod) error {
	if n.cfg.Reverts == nil {
		return nil
	}
	return n.cfg.Reverts.CheckUses(usesOf(pod))
}

// WatchReverts implements freeze.Guard.
func (n *Node) WatchReverts(ids []string) (check func() error) {
	if n.cfg.Reverts == nil {
		return func() error { return nil }
	}
	return n.cfg.Reverts.WatchReverts(ids)
}

// DataUses returns the uses of the Pods with a container that is running or starting. It may repeat some.
func (n *Node) DataUses(ctx context.Context) (uses []datause.Use, _ error) {
	for _, pod := range n.starting.list() { // first, because a start ends with a running container
		uses = append(uses, usesOf(pod)...)
	}
	statuses, err := n.cfg.Driver.List(ctx)
	if err != nil {
		return nil, err
	}

	known := n.knownPods()
	for _, s := range statuses {
		if s.State != container.Running {
			continue
		}
		if pod := known[types.UID(s.ID.Pod)]; pod != nil {
			uses = append(uses, usesOf(pod)...)
		} else {
			uses = append(uses, datause.Use{Pod: s.ID.Pod, Writes: true})
		}
	}
	return uses, nil
}

// knownPods includes the Pods that have left the store, if their workers still have them.
func (n *Node) knownPods() map[types.UID]*corev1.Pod {
	known := map[types.UID]*corev1.Pod{}
	for _, pod := range n.assignedPods() {
		known[pod.UID] = pod
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	for uid, w := range n.workers {
		if known[uid] == nil {
			known[uid] = w.seen.Load()
		}
	}
	return known
}

func usesOf(pod *corev1.Pod) (uses []datause.Use) {
	for _, member := range containerspec.AllMembers(pod) {
		for _, m := range member.VolumeMounts {
			id, readOnly := dataOf(pod, containerspec.VolumeNamed(pod, m.Name))
			if id == "" {
				continue
			}
			if path.IsAbs(id) {
				id = path.Join(id, m.SubPath)
			}
			uses = append(uses, datause.Use{Namespace: pod.Namespace, Pod: pod.Name, ID: id, Writes: !m.ReadOnly && !readOnly})
		}
	}
	return uses
}

// dataOf returns the host path or the ID of the persistent volume behind one of a Pod's volumes, or "".
func dataOf(pod *corev1.Pod, v *corev1.Volume) (id string, readOnly bool) {
	if v == nil {
		return "", false
	}
	if v.HostPath != nil {
		return v.HostPath.Path, false
	}
	claim := core.ClaimOf(pod, v)
	if claim == "" {
		return "", false
	}

	readOnly = v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly
	bound, err := core.PodVolumeOf(pod, claim)
	switch {
	case err != nil: // the mount reports it
		return "", false
	case bound.Manual == nil:
		return bound.ID, readOnly
	case bound.Manual.Server == "":
		return bound.Manual.Path, readOnly || bound.Manual.ReadOnly
	}
	return "", false
}
