package service

import (
	"context"
	"slices"
	"sync"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// releasePatience bounds how long a Pod that is to go waits for the nodes to let go
// of it. Verdicts on silent nodes take less.
const drainTimeout = 5 * time.Second

// flight is how long packets may be on their way to a Pod after the last node has
// let go of it.
const drainDelay = 200 * time.Millisecond

// Acks are how far each node has taken in what the log says of endpoints.
type Acks struct {
	mu    sync.Mutex
	upTo  map[string]uint64
	moved chan struct{} // closed when one moves on
}

func NewAcks() *Acks { return &Acks{upTo: map[string]uint64{}, moved: make(chan struct{})} }

// Set hears that a node sends nothing new any more to endpoints that have gone by an
// index of the log.
func (a *Acks) Set(node string, index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.upTo[node] >= index {
		return
	}
	a.upTo[node] = index
	close(a.moved)
	a.moved = make(chan struct{})
}

func (a *Acks) changed() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.moved
}

// DrainEndpoint waits until no node sends a Pod that is to go anything new: until each
// has acknowledged it, or is held lost, or its agent gone. It answers no later than
// after five seconds; late tells who had not answered then.
func (w *Controller) DrainEndpoint(ctx context.Context, key state.Key, uid string) (late []string, err error) {
	patience := time.NewTimer(drainTimeout)
	defer patience.Stop()
	look := time.NewTicker(drainPoll)
	defer look.Stop()
	for {
		acked := w.acks.changed()
		index, told, news := w.endpointsWritten(key, uid)
		if told && index == 0 {
			return nil, nil // nothing was ever sent to it, or it is gone
		}
		if told {
			if late = w.notAcked(index); len(late) == 0 {
				return nil, pause(ctx, drainDelay) // what was on its way when the last one let go still arrives
			}
		}
		select {
		case <-ctx.Done():
			return late, context.Cause(ctx)
		case <-patience.C:
			return late, nil
		case <-news:
		case <-acked:
		case <-look.C:
		}
	}
}

// releaseLook is how often to look for what no channel tells of: verdicts.
const drainPoll = 50 * time.Millisecond

func pause(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
		return nil
	}
}

// endpointsWritten says whether the endpoints in the log have all that is to be said of a Pod
// that goes, and since which index: that of the newest slice that has it, or at which
// one had it no longer; 0 if none ever did. news is closed when the answer may be another.
func (w *Controller) endpointsWritten(key state.Key, uid string) (index uint64, told bool, news <-chan struct{}) {
	w.Cache.Lock()
	p, written, removed := w.Cache.Pods[key], w.writtenTo, w.removed[uid]
	news = w.Cache.Changed
	if p != nil && p.Uid == uid && p.Deleting && written < p.Version {
		news = w.written
	}
	var services []state.Key
	if p != nil && p.Addr.IsValid() {
		w.behind(p, func(key state.Key) { services = append(services, key) })
	}
	w.Cache.Unlock()
	switch {
	case p == nil || p.Uid != uid:
		return 0, true, news
	case !p.Deleting, written < p.Version:
		return 0, false, news
	}
	index = removed
	for _, s := range services {
		for _, row := range w.Store.List(object.KindEndpointSlice, s.Namespace, object.LabelIndex(object.LabelServiceName, s.Name)) {
			if row.Version > index && mayListPod(row, uid) {
				index = row.Version
			}
		}
	}
	return index, true, news
}

// mayListPod reports whether an EndpointSlice has an endpoint for a Pod. An unreadable slice
// counts as listing the Pod, so that the drain waits for it.
func mayListPod(row *state.Row, uid string) bool {
	slice, err := object.Decode[discoveryv1.EndpointSlice](row)
	return err != nil || slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool {
		return e.TargetRef != nil && string(e.TargetRef.UID) == uid
	})
}

// notAcked names the nodes that are there and have not acknowledged an index.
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
	return out
}
