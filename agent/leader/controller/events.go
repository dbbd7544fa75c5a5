package controller

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Limits on the cost of recording events.
const (
	eventDelay = 200 * time.Millisecond // events within this delay are written together
	eventBatch = 128                    // events per transaction
	eventQueue = 1024                   // Normal events are dropped once this many are pending
)

// Subject is the object that an event is about.
type Subject struct {
	Kind, ApiVersion, Namespace, Name, Uid string
}

func AboutObject(obj object.Object) Subject {
	key := object.KeyOf(obj)
	a := Subject{Kind: key.Kind, Namespace: key.Namespace, Name: key.Name, Uid: string(obj.GetUID())}
	if k, ok := object.KindNamed(key.Kind); ok {
		a.ApiVersion = k.APIVersion
	}
	return a
}

func AboutPod(p *cache.Pod) Subject {
	return Subject{Kind: object.KindPod, ApiVersion: "v1", Namespace: p.Key.Namespace, Name: p.Key.Name, Uid: p.Uid}
}

func AboutNode(name, uid string) Subject {
	return Subject{Kind: object.KindNode, ApiVersion: "v1", Name: name, Uid: uid}
}

// An Event is an event that has not been written yet.
type Event struct {
	about  Subject
	Kind   string // Normal or Warning
	Reason string
	Text   string
}

func NewEvent(about Subject, kind, reason, text string) Event {
	return Event{about, kind, reason, text}
}

// A recorder writes Events asynchronously, so that controllers never block on them. Repeated events
// are counted in a single Event.
type recorder struct {
	term  *Term
	queue *reconcile.Queue[state.Key]

	mu      sync.Mutex
	pending map[Event]*occurrences
	order   []Event // keys of pending, oldest first
	latest  time.Time
	dropped int
}

// occurrences records how often and when a pending event occurred.
type occurrences struct {
	count       int32
	first, last time.Time
}

func newRecorder(r *Term) *recorder {
	return &recorder{term: r, queue: NewQueue(), pending: map[Event]*occurrences{}}
}

func (r *recorder) Controller() *Controller {
	return &Controller{Name: "events", Queue: r.queue, Reconcile: r.flush, Resync: time.Minute}
}

// Eventf records an event about an object.
func (r *recorder) Eventf(about Subject, kind, reason, text string, args ...any) {
	r.Add(Event{about, kind, reason, fmt.Sprintf(text, args...)})
}

// Add records events.
func (r *recorder) Add(events ...Event) {
	now := r.term.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, event := range events {
		if !now.After(r.latest) { // keep timestamps distinct so that events sort in order
			now = r.latest.Add(time.Microsecond)
		}
		r.latest = now
		r.addOne(event, now)
	}
}

func (r *recorder) addOne(event Event, now time.Time) {
	if w := r.pending[event]; w != nil {
		w.count++
		w.last = now
		return
	}
	if len(r.order) >= eventQueue && event.Kind == corev1.EventTypeNormal || len(r.order) >= 2*eventQueue {
		r.dropped++
		return
	}
	r.pending[event] = &occurrences{count: 1, first: now, last: now}
	r.order = append(r.order, event)
	r.queue.Add(Everything)
}

// flush writes the pending events, after a short delay to let more accumulate.
func (r *recorder) flush(ctx context.Context, _ state.Key) error {
	r.mu.Lock()
	empty := len(r.order) == 0
	r.mu.Unlock()
	if empty {
		return nil
	}
	timer := time.NewTimer(eventDelay)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return nil
	case <-timer.C:
	}
	for {
		r.mu.Lock()
		batch := slices.Clone(r.order[:min(len(r.order), eventBatch)])
		counts := make([]occurrences, len(batch))
		for i, event := range batch {
			counts[i] = *r.pending[event]
		}
		dropped := r.dropped
		r.dropped = 0
		r.mu.Unlock()
		if dropped > 0 {
			r.term.Log.Warn("events dropped", "count", dropped)
		}
		if len(batch) == 0 {
			return nil
		}
		if err := r.write(ctx, batch, counts); err != nil {
			return err
		}
		r.done(batch, counts)
	}
}

// done removes written events from pending, unless they recurred in the meantime.
func (r *recorder) done(batch []Event, counts []occurrences) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var recurred []Event
	for i, event := range batch {
		w := r.pending[event]
		w.count -= counts[i].count
		if w.count > 0 {
			recurred = append(recurred, event)
			continue
		}
		delete(r.pending, event)
	}
	r.order = append(slices.Delete(r.order, 0, len(batch)), recurred...)
}

func (r *recorder) write(ctx context.Context, batch []Event, counts []occurrences) error {
	var err error
	for range 5 {
		var ops []*logv1.Op
		for i, event := range batch {
			op, opErr := r.op(event, counts[i])
			if opErr != nil {
				return opErr
			}
			if op != nil {
				ops = append(ops, op)
			}
		}
		if len(ops) == 0 {
			return nil
		}
		if _, err = r.term.Consensus.Commit(ctx, &logv1.Txn{Ops: ops}); !IsConflict(err) {
			return err
		}
	}
	return err
}

// op increments the count of a matching Event, or creates one. The Event's name depends only on its
// content, so that a new leader finds the Events of earlier leaders. op returns nil if the
// namespace has been deleted or is terminating.
func (r *recorder) op(event Event, w occurrences) (*logv1.Op, error) {
	namespace := cmp.Or(event.about.Namespace, object.DefaultNamespace)
	if _, ok := r.term.Store.Get(state.Key{Kind: object.KindNamespace, Name: namespace}); namespace != object.DefaultNamespace &&
		(!ok || r.term.Cache.IsTerminating(namespace)) {
		return nil, nil
	}
	h := fnv.New64a()
	fmt.Fprintf(h, "%s\x00%s\x00%s\x00%s\x00%s", event.about.Kind, event.about.Uid, event.Kind, event.Reason, event.Text)
	key := state.Key{Kind: object.KindEvent, Namespace: namespace, Name: fmt.Sprintf("%.200s.%016x", event.about.Name, h.Sum64())}
	if row, ok := r.term.Store.Get(key); ok {
		e, err := object.Decode[corev1.Event](row)
		if err != nil {
			return nil, err
		}
		e.Count += w.count
		e.LastTimestamp = Stamp(w.last)
		e.Series = &corev1.EventSeries{Count: e.Count, LastObservedTime: metav1.NewMicroTime(w.last)}
		return object.Put(e, row.Version)
	}
	return object.Put(&corev1.Event{
		ObjectMeta: metav1.ObjectMeta{
			Name: key.Name, Namespace: namespace, UID: types.UID(r.term.UID()), CreationTimestamp: Stamp(w.first),
		},
		InvolvedObject: corev1.ObjectReference{
			Kind: event.about.Kind, APIVersion: event.about.ApiVersion, Namespace: event.about.Namespace,
			Name: event.about.Name, UID: types.UID(event.about.Uid),
		},
		Type: event.Kind, Reason: event.Reason, Message: event.Text, Count: w.count,
		FirstTimestamp: Stamp(w.first), LastTimestamp: Stamp(w.last), EventTime: metav1.NewMicroTime(w.last),
		Source: corev1.EventSource{Component: "leader", Host: r.term.Name},
	}, 0)
}

// PodsText formats a number of Pods for a message.
func PodsText(n int) string {
	if n == 1 {
		return "1 Pod"
	}
	return fmt.Sprint(n, " Pods")
}
