// Package report says to the leader what a node has seen: the statuses of its Pods, its own, and
// events. It says each thing until a leader has heard it.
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
	"github.com/skein-dev/skein/internal/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Pace of reports: what changes at once travels together, and a leader that is
// not there is asked again later and later.
const (
	reportEvery = 50 * time.Millisecond
	// reportBacklog is the pace of good news while Pods wait for their turn to start. Each report is an
	// entry of the log, and takes CPU time on every voter that those Pods need.
	reportBacklog = 500 * time.Millisecond
	reportRetry   = 200 * time.Millisecond
	reportSlowest = 2 * time.Second
	maxEvents     = 256 // that wait for a leader; the oldest go first
)

// A Reporter carries what this node says of itself to the leader. An error means
// that the leader may not have heard it.
type Reporter interface {
	Report(ctx context.Context, report *skeinv1.ReportRequest) error
}

// A Queue gathers what this node has to say and says each thing until the
// leader has heard it.
type Queue struct {
	to      Reporter
	backlog func() bool // Pods wait for their turn to start
	log     *slog.Logger

	woken notify.Signal // by a status
	told  notify.Signal // by an event

	mu     sync.Mutex
	pods   map[types.UID]*skeinv1.PodStatus // not heard yet
	heard  map[types.UID][]byte             // what the leader heard last
	node   []byte
	labels []byte
	events [][]byte
	urgent bool // something waits that is no good news
	first  int  // the number of events[0], counted from the start

	deaf    bool               // the leader did not hear the last report
	turned  map[types.UID]bool // whether Pods are ready that were agreed to be the other
	changed chan struct{}      // closed when one of those two is different
}

// New returns a Queue that nothing is in. backlog tells whether Pods wait for their turn to start.
func New(to Reporter, backlog func() bool, log *slog.Logger) *Queue {
	return &Queue{
		to: to, backlog: backlog, log: log.With("component", "report"),
		woken: notify.New(), told: notify.New(),
		pods:  map[types.UID]*skeinv1.PodStatus{},
		heard: map[types.UID][]byte{},

		turned: map[types.UID]bool{}, changed: make(chan struct{}),
	}
}

func (r *Queue) wake() {
	r.woken.Notify()
}

// Pod says a Pod's status, unless the leader has heard just that.
func (r *Queue) Pod(pod *corev1.Pod, status corev1.PodStatus) {
	body, err := json.Marshal(status)
	if err != nil {
		r.log.Error("cannot encode a status", "pod", pod.Namespace+"/"+pod.Name, "err", err)
		return
	}
	var stored []byte
	if pod.Status.Phase == status.Phase { // else they differ
		stored, err = json.Marshal(pod.Status)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pods[pod.UID] == nil && bytes.Equal(r.heard[pod.UID], body) {
		return
	}
	if err == nil && bytes.Equal(stored, body) {
		delete(r.pods, pod.UID)
		r.heard[pod.UID] = body
		r.turn(pod.UID, false, false)
		return
	}
	now := ready(&status)
	r.turn(pod.UID, now, now != ready(&pod.Status))
	r.pods[pod.UID] = &skeinv1.PodStatus{Namespace: pod.Namespace, Name: pod.Name, Uid: string(pod.UID), Status: body}
	r.urgent = r.urgent || !goodNews(pod, &status)
	r.wake()
}

// Gone says that nothing is left of a Pod that is being deleted.
func (r *Queue) Gone(pod *corev1.Pod) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pods[pod.UID] = &skeinv1.PodStatus{Namespace: pod.Namespace, Name: pod.Name, Uid: string(pod.UID), Gone: true}
	r.urgent = true
	r.wake()
}

// Forget drops what was known of a Pod that is no more.
func (r *Queue) Forget(uid types.UID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.pods, uid)
	delete(r.heard, uid)
	r.turn(uid, false, false)
}

func ready(s *corev1.PodStatus) bool {
	return slices.ContainsFunc(s.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// goodNews tells whether a status says only that a Pod is on its way, is ready, or has done the work of
// its Job.
func goodNews(pod *corev1.Pod, s *corev1.PodStatus) bool {
	switch s.Phase {
	case corev1.PodPending:
		return !ready(&pod.Status)
	case corev1.PodRunning:
		return ready(s)
	case corev1.PodSucceeded:
		owner := metav1.GetControllerOfNoCopy(pod)
		if owner == nil {
			return false
		}
		k := object.KindsByName[owner.Kind]
		return k != nil && k.Pods.Serve == kind.No
	default:
		return false
	}
}

// turn notes whether a Pod is ready, while nobody has heard it. With mu held.
func (r *Queue) turn(uid types.UID, now, unheard bool) {
	was, there := r.turned[uid]
	switch {
	case there == unheard && was == (now && unheard):
		return
	case unheard:
		r.turned[uid] = now
	default:
		delete(r.turned, uid)
	}
	if r.deaf {
		r.tell()
	}
}

func (r *Queue) tell() {
	close(r.changed)
	r.changed = make(chan struct{})
}

// hears notes whether the leader has heard the last report.
func (r *Queue) hears(yes bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.deaf == yes {
		r.deaf = !yes
		r.tell()
	}
}

// Unheard lists the Pods that are ready, or not any more, which no leader has heard of
// though it was said. changed is closed when it is different.
func (r *Queue) Unheard() (ready, unready []types.UID, changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.deaf {
		for uid, now := range r.turned {
			if now {
				ready = append(ready, uid)
			} else {
				unready = append(unready, uid)
			}
		}
	}
	return ready, unready, r.changed
}

// Node says this machine's own status and labels.
func (r *Queue) Node(status *corev1.NodeStatus, labels map[string]string) {
	body, err := json.Marshal(status)
	if err != nil {
		r.log.Error("cannot encode the node's status", "err", err)
		return
	}
	text, err := json.Marshal(labels)
	if err != nil {
		r.log.Error("cannot encode the node's labels", "err", err)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.node, r.labels, r.urgent = body, text, true
	r.wake()
}

// Event tells of something about a Pod that is worth a person's attention.
func (r *Queue) Event(pod *corev1.Pod, node, kind, reason, message string) {
	r.event(corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID}, node, kind, reason, message)
}

// NodeEvent tells the same about the node itself.
func (r *Queue) NodeEvent(node, kind, reason, message string) {
	r.event(corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: node}, node, kind, reason, message)
}

func (r *Queue) event(about corev1.ObjectReference, node, kind, reason, message string) {
	now := metav1.Now()
	body, err := json.Marshal(corev1.Event{
		InvolvedObject: about,
		Type:           kind, Reason: reason, Message: message,
		Source:         corev1.EventSource{Component: "node", Host: node},
		FirstTimestamp: now, LastTimestamp: now, Count: 1,
	})
	if err != nil {
		r.log.Error("cannot encode an event", "err", err)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.events) >= maxEvents {
		r.forgetEvents(r.first + 1)
	}
	r.events = append(r.events, body)
	r.urgent = r.urgent || kind != corev1.EventTypeNormal || len(r.events) >= maxEvents/2
	r.told.Notify()
}

// Run sends until ctx ends.
func (r *Queue) Run(ctx context.Context) error {
	var (
		wait time.Duration // after the last attempt
		last time.Time
	)
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.woken:
		case <-r.told: // a status follows most events, and must not wait for the next report
			select {
			case <-ctx.Done():
				return nil
			case <-r.woken:
			case <-time.After(reportEvery):
			}
		}
		pause.Reset(wait - time.Since(last))
		select {
		case <-ctx.Done():
			return nil
		case <-pause.C:
		}
		for time.Since(last) < reportBacklog && r.mayWait() {
			pause.Reset(reportEvery)
			select {
			case <-ctx.Done():
				return nil
			case <-r.woken:
			case <-pause.C:
			}
		}
		said, err := r.send(ctx)
		if said {
			last = time.Now()
		}
		switch {
		case err == nil:
			r.hears(true)
			wait = reportEvery
		case ctx.Err() != nil:
			return nil
		default:
			r.log.Debug("the leader has not heard the report", "err", err)
			r.hears(false)
			wait = min(max(reportRetry, wait*2), reportSlowest)
			r.wake()
		}
	}
}

// mayWait tells whether the next report may wait for more to say.
func (r *Queue) mayWait() bool {
	backlog := r.backlog()
	r.mu.Lock()
	defer r.mu.Unlock()
	return backlog && !r.urgent && !r.deaf
}

// send says all that waits, in one call, and tells whether there was anything. What changes
// meanwhile stays.
func (r *Queue) send(ctx context.Context) (said bool, err error) {
	r.mu.Lock()
	req := &skeinv1.ReportRequest{NodeStatus: r.node, NodeLabels: r.labels, Events: slices.Clone(r.events)}
	for _, p := range r.pods {
		req.Pods = append(req.Pods, p)
	}
	upTo := r.first + len(r.events)
	r.urgent = false
	r.mu.Unlock()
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
	if err := r.to.Report(ctx, req); err != nil {
		return true, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, sent := range req.Pods {
		uid := types.UID(sent.Uid)
		if r.pods[uid] == sent {
			delete(r.pods, uid)
			r.heard[uid] = sent.Status
			r.turn(uid, false, false)
		}
	}
	if bytes.Equal(r.node, req.NodeStatus) && bytes.Equal(r.labels, req.NodeLabels) {
		r.node, r.labels = nil, nil
	}
	r.forgetEvents(upTo)
	return true, nil
}

// forgetEvents drops the events before a number. It is called with mu held.
func (r *Queue) forgetEvents(before int) {
	if n := before - r.first; n > 0 {
		r.events = slices.Delete(r.events, 0, n)
		r.first = before
	}
}
