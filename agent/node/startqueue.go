package node

import (
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// startTurnTimeout is how long a start may keep others from theirs. One that takes longer
// waits for something else than this machine, as a volume that is being filled.
const startTurnTimeout = 30 * time.Second

// A startQueue bounds how many Pods begin at once. The others wait with nothing made of them:
// each sandbox makes the next start dearer, and a lease has to be renewed.
type startQueue struct {
	wake func(types.UID)

	mu    sync.Mutex
	free  int
	taken map[types.UID]bool
	queue []waitingPod // by priority, then as they came
}

type waitingPod struct {
	uid      types.UID
	priority int32
}

// newStartQueue returns a startQueue with so many turns. wake is told of a Pod that has waited for its turn.
func newStartQueue(atOnce int, wake func(types.UID)) *startQueue {
	return &startQueue{wake: wake, free: atOnce, taken: map[types.UID]bool{}}
}

// Take tells whether it is a Pod's turn. If not, the Pod is woken once it is.
func (t *startQueue) Take(pod *corev1.Pod) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.taken[pod.UID]:
		return true
	case t.free > 0:
		t.free--
		t.taken[pod.UID] = true
		return true
	case slices.ContainsFunc(t.queue, func(w waitingPod) bool { return w.uid == pod.UID }):
		return false
	}
	w := waitingPod{uid: pod.UID}
	if pod.Spec.Priority != nil {
		w.priority = *pod.Spec.Priority
	}
	at := len(t.queue)
	for at > 0 && t.queue[at-1].priority < w.priority {
		at--
	}
	t.queue = slices.Insert(t.queue, at, w)
	return false
}

// Idle tells whether the next one that asks would have its turn.
func (t *startQueue) Idle() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.free > 0
}

// Backlog tells whether Pods wait for their turn.
func (t *startQueue) Backlog() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.queue) > 0
}

// Give ends the turn of a Pod, or its wait for one.
func (t *startQueue) Give(uid types.UID) {
	if next, ok := t.pass(uid); ok {
		t.wake(next)
	}
}

// pass gives the turn of a Pod to the next that waits, if there is one.
func (t *startQueue) pass(uid types.UID) (next types.UID, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.taken[uid] {
		t.queue = slices.DeleteFunc(t.queue, func(w waitingPod) bool { return w.uid == uid })
		return "", false
	}
	delete(t.taken, uid)
	if len(t.queue) == 0 {
		t.free++
		return "", false
	}
	next = t.queue[0].uid
	t.queue = t.queue[1:]
	t.taken[next] = true
	return next, true
}
