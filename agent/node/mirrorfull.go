package node

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
)

// The writes to a thin volume wait while the node's disk has no room. A process that waits for one
// answers no probes, and cannot be killed.

// waitedForRoom reports whether one of a Pod's volumes may have waited for room at or after a time.
func (n *Node) waitedForRoom(pod *corev1.Pod, since time.Time) bool {
	if n.cfg.Mirrors == nil {
		return false
	}
	return slices.ContainsFunc(mirroredVolumes(pod), func(id string) bool { return n.cfg.Mirrors.WaitedForRoom(id, since) })
}

// VolumeStopping reports whether containers that use a volume should stop, and returns the shortest
// of their grace periods. It does not depend on the Pods' workers, which may be waiting for the volume.
func (n *Node) VolumeStopping(id string) (grace time.Duration, stopping bool) {
	n.mu.Lock()
	workers := slices.Collect(maps.Values(n.workers))
	n.mu.Unlock()

	var graces []time.Duration
	for _, w := range workers {
		seen := w.seen.Load()
		if seen == nil || !core.UsesVolume(seen, id) {
			continue
		}
		if grace, ok := w.stopping(seen); ok {
			graces = append(graces, grace)
		}
	}

	if len(graces) == 0 {
		return 0, false
	}
	return slices.Min(graces), true
}

// stopping implements VolumeStopping for one Pod. Any goroutine may call it.
func (w *podWorker) stopping(seen *corev1.Pod) (grace time.Duration, ok bool) {
	pod, err := w.node.pod(w.uid)
	switch {
	case err != nil || w.containersRemoved.Load():
		return 0, false
	case pod == nil && seen.DeletionTimestamp != nil:
		return 0, true // deleted by force
	case pod == nil:
		return terminationGrace(seen), true
	case pod.DeletionTimestamp != nil:
		return deletionGrace(pod), true
	}

	shouldNotRun := finished(pod) || w.stopBy.Load() != nil || w.node.isHeld(pod)
	running := slices.ContainsFunc(w.node.statuses(w.uid), isRunning)
	return terminationGrace(pod), w.stops.Load() > 0 || shouldNotRun && running
}

// FreeImages starts to delete unused images, even if the disk usage is below the policy's threshold.
func (n *Node) FreeImages() { n.imageGC.Trigger() }
