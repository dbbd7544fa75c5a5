// Package report sends the node's status, its Pods' statuses and Events to the leader. It retries
// until a leader has acknowledged them.
package report

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Report timing. Changes that occur together are batched, and failed reports are retried with
// backoff.
const (
	minInterval = 50 * time.Millisecond
	// backlogInterval is the interval for routine updates while Pods are queued to start. Each
	// report is a Raft log entry, and it uses CPU time on every voter that the queued Pods need in
	// order to start.
	backlogInterval = 500 * time.Millisecond
	minBackoff      = 200 * time.Millisecond
	maxBackoff      = 2 * time.Second
	maxEvents       = 256 // queued Events; the oldest are dropped first
)

// Reporter sends a report to the leader. After an error, the leader may or may not have received
// it.
type Reporter interface {
	Report(ctx context.Context, report *skeinv1.ReportRequest) error
}

// Queue batches the node's reports and resends them until the leader acknowledges them.
type Queue struct {
	reporter Reporter
	backlog  func() bool // reports whether Pods are queued to start
	log      *slog.Logger

	woken      notify.Signal // signaled for a new status
	eventAdded notify.Signal // signaled for a new Event

	mu     sync.Mutex
	pods   map[types.UID]*skeinv1.PodStatus // not yet acknowledged
	acked  map[types.UID][]byte             // last acknowledged status
	node   []byte
	labels []byte
	events [][]byte
	urgent bool // a pending update is not routine
	first  int  // sequence number of events[0]

	failing   bool               // the last report failed
	readiness map[types.UID]bool // current readiness of each Pod whose stored readiness differs
	changed   chan struct{}      // closed when the result of Unacknowledged changes
}

// New returns an empty Queue. backlog reports whether Pods are queued to start.
func New(reporter Reporter, backlog func() bool, log *slog.Logger) *Queue {
	return &Queue{
		reporter: reporter, backlog: backlog, log: log.With("component", "report"),
		woken: notify.New(), eventAdded: notify.New(),
		pods:  map[types.UID]*skeinv1.PodStatus{},
		acked: map[types.UID][]byte{},

		readiness: map[types.UID]bool{}, changed: make(chan struct{}),
	}
}

func (q *Queue) wake() {
	q.woken.Notify()
}

// Pod queues a Pod's status, unless the leader already has it.
func (q *Queue) Pod(pod *corev1.Pod, status corev1.PodStatus) {
	body, err := json.Marshal(status)
	if err != nil {
		q.log.Error("cannot encode pod status", "pod", pod.Namespace+"/"+pod.Name, "err", err)
		return
	}
	var stored []byte
	if pod.Status.Phase == status.Phase { // with different phases, the statuses cannot be equal
		stored, err = json.Marshal(pod.Status)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pods[pod.UID] == nil && bytes.Equal(q.acked[pod.UID], body) {
		return
	}
	if err == nil && bytes.Equal(stored, body) {
		delete(q.pods, pod.UID)
		q.acked[pod.UID] = body
		q.setReadiness(pod.UID, false, false)
		return
	}
	isReady := ready(&status)
	q.setReadiness(pod.UID, isReady, isReady != ready(&pod.Status))
	q.pods[pod.UID] = &skeinv1.PodStatus{Namespace: pod.Namespace, Name: pod.Name, Uid: string(pod.UID), Status: body}
	q.urgent = q.urgent || !isRoutine(pod, &status)
	q.wake()
}

// Gone reports that a terminating Pod has been removed from the node. killed names its containers with
// data that did not stop in time.
func (q *Queue) Gone(pod *corev1.Pod, killed ...string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pods[pod.UID] = &skeinv1.PodStatus{Namespace: pod.Namespace, Name: pod.Name, Uid: string(pod.UID), Gone: true, Killed: killed}
	q.urgent = true
	q.wake()
}

// Forget drops the state of a deleted Pod.
func (q *Queue) Forget(uid types.UID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.pods, uid)
	delete(q.acked, uid)
	q.setReadiness(uid, false, false)
}

func ready(s *corev1.PodStatus) bool {
	return slices.ContainsFunc(s.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// isRoutine reports whether a status only indicates that a Pod is starting, is ready, or has
// completed its Job's work.
func isRoutine(pod *corev1.Pod, s *corev1.PodStatus) bool {
	switch s.Phase {
	case corev1.PodPending:
		return !ready(&pod.Status)
	case corev1.PodRunning:
		return ready(s)
	case corev1.PodSucceeded:
		owner := object.BuiltinController(pod)
		if owner == nil {
			return false
		}
		k := object.KindsByName[owner.Kind]
		return k != nil && k.Pods.Serve == kind.No
	default:
		return false
	}
}

// setReadiness records a Pod's readiness if unacked is true, and otherwise removes the Pod's entry.
// The caller must hold mu.
func (q *Queue) setReadiness(uid types.UID, isReady, unacked bool) {
	was, tracked := q.readiness[uid]
	switch {
	case tracked == unacked && was == (isReady && unacked):
		return
	case unacked:
		q.readiness[uid] = isReady
	default:
		delete(q.readiness, uid)
	}
	if q.failing {
		q.notifyChanged()
	}
}

func (q *Queue) notifyChanged() {
	close(q.changed)
	q.changed = make(chan struct{})
}

// setReachable records whether the last report reached the leader.
func (q *Queue) setReachable(ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.failing == ok {
		q.failing = !ok
		q.notifyChanged()
	}
}

// Unacknowledged returns the Pods that have become ready or unready but whose report has not
// reached a leader. changed is closed when the result changes.
func (q *Queue) Unacknowledged() (ready, unready []types.UID, changed <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.failing {
		for uid, isReady := range q.readiness {
			if isReady {
				ready = append(ready, uid)
			} else {
				unready = append(unready, uid)
			}
		}
	}
	return ready, unready, q.changed
}

// Node queues the node's status and labels.
func (q *Queue) Node(status *corev1.NodeStatus, labels map[string]string) {
	body, err := json.Marshal(status)
	if err != nil {
		q.log.Error("cannot encode node status", "err", err)
		return
	}
	text, err := json.Marshal(labels)
	if err != nil {
		q.log.Error("cannot encode node labels", "err", err)
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.node = body
	q.labels = text
	q.urgent = true
	q.wake()
}

// Event queues an Event about a Pod.
func (q *Queue) Event(pod *corev1.Pod, node, kind, reason, message string) {
	q.event(corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID}, node, kind, reason, message)
}

// NodeEvent queues an Event about the node.
func (q *Queue) NodeEvent(node, kind, reason, message string) {
	q.event(corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: node}, node, kind, reason, message)
}

func (q *Queue) event(ref corev1.ObjectReference, node, kind, reason, message string) {
	now := metav1.Now()
	body, err := json.Marshal(corev1.Event{
		InvolvedObject: ref,
		Type:           kind, Reason: reason, Message: message,
		Source:         corev1.EventSource{Component: "node", Host: node},
		FirstTimestamp: now, LastTimestamp: now, Count: 1,
	})
	if err != nil {
		q.log.Error("cannot encode event", "err", err)
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.events) >= maxEvents {
		q.forgetEvents(q.first + 1)
	}
	q.events = append(q.events, body)
	q.urgent = q.urgent || kind != corev1.EventTypeNormal || len(q.events) >= maxEvents/2
	q.eventAdded.Notify()
}

// Run sends reports until ctx is done.
func (q *Queue) Run(ctx context.Context) error {
	var (
		wait time.Duration // minimum delay after the last attempt
		last time.Time
	)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-q.woken:
		case <-q.eventAdded: // a status follows most Events; wait to send them together
			select {
			case <-ctx.Done():
				return nil
			case <-q.woken:
			case <-time.After(minInterval):
			}
		}
		timer.Reset(wait - time.Since(last))
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		}
		for time.Since(last) < backlogInterval && q.mayWait() {
			timer.Reset(minInterval)
			select {
			case <-ctx.Done():
				return nil
			case <-q.woken:
			case <-timer.C:
			}
		}
		attempted, err := q.send(ctx)
		if attempted {
			last = time.Now()
		}
		switch {
		case err == nil:
			q.setReachable(true)
			wait = minInterval
		case ctx.Err() != nil:
			return nil
		default:
			q.log.Debug("cannot send report to leader", "err", err)
			q.setReachable(false)
			wait = min(max(minBackoff, wait*2), maxBackoff)
			q.wake()
		}
	}
}

// mayWait reports whether the next report may be delayed to batch more updates.
func (q *Queue) mayWait() bool {
	backlog := q.backlog()
	q.mu.Lock()
	defer q.mu.Unlock()
	return backlog && !q.urgent && !q.failing
}

// send sends all pending updates in one call and reports whether there were any. Updates that are
// queued meanwhile stay pending.
func (q *Queue) send(ctx context.Context) (attempted bool, err error) {
	q.mu.Lock()
	req := &skeinv1.ReportRequest{NodeStatus: q.node, NodeLabels: q.labels, Events: slices.Clone(q.events)}
	for _, p := range q.pods {
		req.Pods = append(req.Pods, p)
	}
	upTo := q.first + len(q.events)
	q.urgent = false
	q.mu.Unlock()
	if len(req.Pods) == 0 && len(req.NodeStatus) == 0 && len(req.Events) == 0 {
		return false, nil
	}
	slices.SortFunc(req.Pods, func(a, b *skeinv1.PodStatus) int {
		if a.Namespace != b.Namespace {
			return cmp.Compare(a.Namespace, b.Namespace)
		}
		return cmp.Compare(a.Name, b.Name)
	})
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := q.reporter.Report(ctx, req); err != nil {
		return true, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, sent := range req.Pods {
		uid := types.UID(sent.Uid)
		if q.pods[uid] == sent {
			delete(q.pods, uid)
			q.acked[uid] = sent.Status
			q.setReadiness(uid, false, false)
		}
	}
	if bytes.Equal(q.node, req.NodeStatus) && bytes.Equal(q.labels, req.NodeLabels) {
		q.node = nil
		q.labels = nil
	}
	q.forgetEvents(upTo)
	return true, nil
}

// forgetEvents drops the Events with sequence numbers below before. The caller must hold mu.
func (q *Queue) forgetEvents(before int) {
	if n := before - q.first; n > 0 {
		q.events = slices.Delete(q.events, 0, n)
		q.first = before
	}
}
