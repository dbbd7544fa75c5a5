package service

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// drainTimeout bounds one call of DrainEndpoint. The Pod's node reports the nodes that are late, and
// calls again. Nodes of all releases wait at least 6 s for the response.
const drainTimeout = 5 * time.Second

// drainDelay allows packets in flight to reach a Pod after the last node has stopped routing to it.
const drainDelay = 200 * time.Millisecond

// Acks tracks the log index up to which each node has applied endpoint changes.
type Acks struct {
	mu       sync.Mutex
	upTo     map[string]uint64
	advanced chan struct{} // closed when any index advances
}

func NewAcks() *Acks { return &Acks{upTo: map[string]uint64{}, advanced: make(chan struct{})} }

// Set records that a node sends no new connections to the endpoints removed up to index.
func (a *Acks) Set(node string, index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.upTo[node] >= index {
		return
	}
	a.upTo[node] = index
	close(a.advanced)
	a.advanced = make(chan struct{})
}

func (a *Acks) changed() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.advanced
}

// DrainEndpoint waits until no node sends new connections to a terminating or unready Pod, that
// is, until every node has acknowledged the removal, is lost or has no agent. It returns after at
// most drainTimeout; late lists the nodes that had not acknowledged by then.
func (w *Controller) DrainEndpoint(ctx context.Context, key state.Key, uid string) (late []string, err error) {
	timeout := time.NewTimer(drainTimeout)
	defer timeout.Stop()
	poll := time.NewTicker(drainPoll)
	defer poll.Stop()
	for {
		acked := w.acks.changed()
		index, upToDate, changed := w.endpointsWritten(key, uid)
		if upToDate && index == 0 {
			return nil, nil // the Pod was never an endpoint, or is deleted
		}
		if upToDate {
			late = w.notAcked(index)
			if len(late) == 0 && w.servesNoVisitors(key) {
				return nil, nil
			}
			if len(late) == 0 {
				return nil, sleep(ctx, drainDelay) // let packets in flight arrive
			}
		}
		select {
		case <-ctx.Done():
			return late, context.Cause(ctx)
		case <-timeout.C:
			if !upToDate { // no node can have applied a removal that is not written yet
				late = w.notAcked(math.MaxUint64)
			}
			return late, nil
		case <-changed:
		case <-acked:
		case <-poll.C:
		}
	}
}

// servesNoVisitors reports whether a Pod needs no drainDelay, because its Compose project holds all
// requests for a trial, or is being deleted.
func (w *Controller) servesNoVisitors(key state.Key) bool {
	w.Cache.Lock()
	p := w.Cache.Pods[key]
	w.Cache.Unlock()
	if p == nil || !release.InProject(key.Namespace, p.Labels) {
		return false
	}

	has := func(kind string) bool { return len(w.Store.List(kind, key.Namespace, "")) > 0 }
	hasServices := slices.ContainsFunc(object.Kinds(), func(k object.Kind) bool {
		return k.Name != object.KindPod && k.Pods.Serve == object.Yes && has(k.Name)
	})
	return has(release.KindClosure) || !hasServices
}

// drainPoll is how often DrainEndpoint checks for lost nodes. No channel signals the loss of a
// node.
const drainPoll = 50 * time.Millisecond

func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
		return nil
	}
}

// endpointsWritten reports whether the stored EndpointSlices are up to date for a stopping Pod.
// index is the version of the newest slice that lists the Pod, or the log index at which the Pod
// was removed from a slice, or 0 if the Pod was never listed. changed is closed when the result may
// have changed.
func (w *Controller) endpointsWritten(key state.Key, uid string) (index uint64, upToDate bool, changed <-chan struct{}) {
	w.Cache.Lock()
	p := w.Cache.Pods[key]
	written := w.writtenTo
	removed := w.removed[uid]
	changed = w.Cache.Changed
	stopping := p != nil && (p.Deleting || !p.Ready)
	if stopping && p.Uid == uid && written < p.Version {
		changed = w.written
		w.queue.Add(controller.Everything) // a change that affects no Service does not advance writtenTo
	}
	var services []state.Key
	if p != nil && p.Addr.IsValid() {
		w.forEachService(p, func(key state.Key) { services = append(services, key) })
	}
	w.Cache.Unlock()
	switch {
	case p == nil || p.Uid != uid:
		return 0, true, changed
	case !stopping, written < p.Version:
		return 0, false, changed
	}
	index = removed
	for _, s := range services {
		for _, row := range w.Store.List(object.KindEndpointSlice, s.Namespace, object.LabelIndex(object.LabelServiceName, s.Name)) {
			if row.Version > index && mayListPod(row, uid) {
				index = row.Version
			}
		}
	}
	return index, true, changed
}

// mayListPod reports whether an EndpointSlice has an endpoint for a Pod. An unreadable slice
// counts as listing the Pod, so that the drain waits for it.
func mayListPod(row *state.Row, uid string) bool {
	slice, err := object.Decode[discoveryv1.EndpointSlice](row)
	return err != nil || slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool {
		return e.TargetRef != nil && string(e.TargetRef.UID) == uid
	})
}

// notAcked returns the live nodes that have not acknowledged index.
func (w *Controller) notAcked(index uint64) []string {
	w.acks.mu.Lock()
	defer w.acks.mu.Unlock()
	w.Cache.Lock()
	defer w.Cache.Unlock()
	var out []string
	for name, n := range w.Cache.Nodes {
		if n.Known && !n.Lost() && !n.Away() && w.acks.upTo[name] < index {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return out
}
