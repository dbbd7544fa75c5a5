package node

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// frozenGrace is how long a Pod stays ready after an expired lease has frozen it. Excluding a lost
// mirror takes less time, even if a leader must be elected first. Connections wait in the meantime,
// whereas a Service without a ready Pod would refuse them.
const frozenGrace = 5 * time.Second

// wakeFrozen wakes those of the given Pods that an expired lease may have frozen or released.
func (n *Node) wakeFrozen(pods []string) {
	for _, pod := range pods {
		if start, _ := n.cfg.Driver.LeaseFreeze(pod); start != 0 {
			n.wake(types.UID(pod))
		}
	}
}

// frozenGraceLeft returns how much of frozenGrace remains. frozen is false unless an expired lease
// keeps the Pod frozen.
func (w *podWorker) frozenGraceLeft() (left time.Duration, frozen bool) {
	driver := w.node.cfg.Driver
	start, end := driver.LeaseFreeze(string(w.uid))
	if start == 0 || end != 0 {
		return 0, false
	}
	return start + frozenGrace - driver.SinceBoot(), true
}

// frozenDeadline returns when a frozen Pod becomes unready, or the zero time if that is not pending.
func (w *podWorker) frozenDeadline() time.Time {
	if left, frozen := w.frozenGraceLeft(); frozen && left > 0 {
		return time.Now().Add(left)
	}
	return time.Time{}
}

// frozenMessage explains that a Pod has been frozen for longer than frozenGrace, or returns "".
func (w *podWorker) frozenMessage(pod *corev1.Pod) string {
	if left, frozen := w.frozenGraceLeft(); !frozen || left > 0 {
		return ""
	}
	if len(mirroredVolumes(pod)) == 0 {
		return "the Pod is frozen because its lease has expired"
	}
	return "the Pod is frozen because a mirror of its volume is unreachable, and the leader has not excluded that mirror"
}

// frozenByLeaseSince reports whether an expired lease kept the Pod frozen at or after a time.
func (w *podWorker) frozenByLeaseSince(since time.Time) bool {
	driver := w.node.cfg.Driver
	start, end := driver.LeaseFreeze(string(w.uid))
	if start == 0 {
		return false
	}
	return end == 0 || driver.SinceBoot()-end <= time.Since(since)
}
