package node

import (
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// startSlotTimeout is how long a Pod may hold a start slot. A start that takes longer is not
// limited by the host's load but is waiting for something else, such as a volume that is being
// populated.
const startSlotTimeout = 30 * time.Second

// startQueue limits how many Pods start concurrently. A Pod gets no sandbox and no lease while it
// waits in the queue, because each sandbox slows down later starts and each lease must be renewed.
type startQueue struct {
	wake func(types.UID)

	mu    sync.Mutex
	free  int
	taken map[types.UID]bool
	queue []waitingPod // by priority, then in arrival order
}

type waitingPod struct {
	uid      types.UID
	priority int32
}

// newStartQueue returns a startQueue with the given number of slots. It calls wake when a waiting
// Pod gets a slot.
func newStartQueue(slots int, wake func(types.UID)) *startQueue {
	return &startQueue{wake: wake, free: slots, taken: map[types.UID]bool{}}
}

// Acquire reports whether the Pod has a slot. If not, the Pod is queued and woken when it gets one.
func (q *startQueue) Acquire(pod *corev1.Pod) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.taken[pod.UID]:
		return true
	case q.free > 0:
		q.free--
		q.taken[pod.UID] = true
		return true
	case slices.ContainsFunc(q.queue, func(w waitingPod) bool { return w.uid == pod.UID }):
		return false
	}
	w := waitingPod{uid: pod.UID}
	if pod.Spec.Priority != nil {
		w.priority = *pod.Spec.Priority
	}
	at := len(q.queue)
	for at > 0 && q.queue[at-1].priority < w.priority {
		at--
	}
	q.queue = slices.Insert(q.queue, at, w)
	return false
}

// Idle reports whether a slot is free.
func (q *startQueue) Idle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.free > 0
}

// Backlog reports whether any Pod is waiting for a slot.
func (q *startQueue) Backlog() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.queue) > 0
}

// Release frees the Pod's slot or removes the Pod from the queue.
func (q *startQueue) Release(uid types.UID) {
	if next, ok := q.handOver(uid); ok {
		q.wake(next)
	}
}

// handOver passes the Pod's slot to the next waiting Pod, if any.
func (q *startQueue) handOver(uid types.UID) (next types.UID, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.taken[uid] {
		q.queue = slices.DeleteFunc(q.queue, func(w waitingPod) bool { return w.uid == uid })
		return "", false
	}
	delete(q.taken, uid)
	if len(q.queue) == 0 {
		q.free++
		return "", false
	}
	next = q.queue[0].uid
	q.queue = q.queue[1:]
	q.taken[next] = true
	return next, true
}
