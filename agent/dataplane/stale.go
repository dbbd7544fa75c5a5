package dataplane

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// A removedEndpoint is an address that no endpoint has any more.
type removedEndpoint struct {
	addr netip.Addr
	dead bool // its Pod is gone, or about to be, and not only withdrawn from a Service
	lazy bool // no frontend has changed with it, so that it may wait for others
}

// depart has connections to endpoints forgotten that are gone.
func (t *DataPlane) depart(list ...removedEndpoint) {
	for _, one := range list {
		select {
		case t.flushes <- one:
		default: // their connections end by themselves, in time
		}
	}
}

// lead has the kernel told to whom a frontend leads, if it knows of others: whoever sends
// datagrams without a pause would never notice that it is another. With mu held.
func (t *DataPlane) lead(f loadbalancer.Frontend, to []netip.Addr) {
	if f.Protocol == loadbalancer.TCP {
		return
	}
	t.led[f] = to
	t.moved.Notify()
}

// leadAll does so for the frontends of a Service that lead to others than before. With mu
// held.
func (t *DataPlane) leadAll(s *service, now map[loadbalancer.Frontend]loadbalancer.Service) {
	for f, one := range now {
		switch was, there := s.fronts[f]; {
		case there && slices.Equal(was.Endpoints, one.Endpoints):
		case len(one.Endpoints) == 0:
			t.lead(f, nil)
		default:
			t.lead(f, t.hosts(s))
		}
	}
}

// hosts are the addresses of a Service's endpoints that answer, or that did and are to go:
// also those that gossip doubts, which is no reason to tear anybody away.
func (t *DataPlane) hosts(s *service) []netip.Addr {
	var out []netip.Addr
	for _, slice := range s.slices {
		for i := range slice.Endpoints {
			e := &slice.Endpoints[i]
			if addr, ok := addrOf(e); ok && (t.serves(s, e) || isCompose(s) && !t.model.nodes[nodeName(e)].lost || isTrue(e.Conditions.Terminating)) {
				out = append(out, addr)
			}
		}
	}
	return out
}

// flushConntrack ends what the kernel knows of connections that lead nowhere: all of those to
// endpoints that are dead, and by UDP, where nobody would ever notice, also those to others
// that are gone, and those that an earlier target of a port has.
func (t *DataPlane) flushConntrack(ctx context.Context) error {
	var last time.Time
	for {
		gone, ok := t.gatherRemoved(ctx, last)
		if !ok {
			return nil
		}
		last = time.Now()
		t.mu.Lock()
		gone = t.model.without(gone)
		stale := loadbalancer.Stale{Led: maps.Clone(t.led)}
		clear(t.led)
		t.mu.Unlock()
		for _, one := range gone {
			if one.dead {
				stale.Gone = append(stale.Gone, one.addr)
			} else {
				stale.UDP = append(stale.UDP, one.addr)
			}
		}
		if _, err := t.cfg.Table.Forget(stale); err != nil {
			t.log.Warn("cannot end connections that lead nowhere", "err", err)
		}
	}
}

// Each flush goes through all that the kernel tracks, which takes 10 ms or more, so removals gather.
const (
	flushAfter     = 100 * time.Millisecond // the first removal
	lazyFlushEvery = 2 * time.Second        // while Pods end one after the other, as those of Jobs do
)

// gatherRemoved waits until the flush after the last one is due, and returns the endpoints that were
// removed meanwhile. ok is false when ctx has ended.
func (t *DataPlane) gatherRemoved(ctx context.Context, last time.Time) (gone []removedEndpoint, ok bool) {
	var due time.Time
	var timeout <-chan time.Time
	for {
		wait := flushAfter
		select {
		case <-ctx.Done():
			return nil, false
		case <-timeout:
			return gone, true
		case one := <-t.flushes:
			if gone = append(gone, one); one.lazy {
				wait = max(wait, time.Until(last.Add(lazyFlushEvery)))
			}
		case <-t.moved:
		}
		if at := time.Now().Add(wait); due.IsZero() || at.Before(due) {
			due, timeout = at, time.After(wait)
		}
	}
}
