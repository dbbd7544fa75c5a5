package dataplane

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
)

// A removedEndpoint is an address that no longer belongs to any endpoint.
type removedEndpoint struct {
	addr netip.Addr
	node string
	dead bool // its Pod is deleted or terminating, not just removed from a Service
	lost bool // it is a Pod address of a lost node, so its Pod has not closed its connections
	lazy bool // no frontend changed, so the flush can be batched with later ones
}

// queueFlush schedules a conntrack flush for removed endpoints.
func (t *DataPlane) queueFlush(list ...removedEndpoint) {
	for _, e := range list {
		select {
		case t.flushes <- e:
		default: // queue full; the connections time out eventually
		}
	}
}

// retarget records the new targets of a non-TCP frontend, so that conntrack entries for other
// targets are flushed. Otherwise a client that keeps sending datagrams would stay on the old
// target. The caller holds mu.
func (t *DataPlane) retarget(f loadbalancer.Frontend, to []netip.Addr) {
	if f.Protocol == loadbalancer.TCP {
		return
	}
	t.retargeted[f] = to
	t.retargetSignal.Notify()
}

// retargetChanged calls retarget for the frontends of a Service whose endpoints changed. The caller
// holds mu.
func (t *DataPlane) retargetChanged(s *service, frontends map[loadbalancer.Frontend]loadbalancer.Service) {
	for f, svc := range frontends {
		switch old, exists := s.frontends[f]; {
		case exists && slices.Equal(old.Endpoints, svc.Endpoints):
		case len(svc.Endpoints) == 0:
			t.retarget(f, nil)
		default:
			t.retarget(f, t.hosts(s))
		}
	}
}

// hosts returns the addresses of a Service's serving and terminating endpoints. It includes those
// on suspect nodes, because suspicion is no reason to break a connection.
func (t *DataPlane) hosts(s *service) []netip.Addr {
	var out []netip.Addr
	for _, slice := range s.slices {
		for i := range slice.Endpoints {
			e := &slice.Endpoints[i]
			if addr, ok := endpointAddr(e); ok && (t.serves(s, e) || isCompose(s) && !t.model.nodes[nodeName(e)].lost || isTrue(e.Conditions.Terminating)) {
				out = append(out, addr)
			}
		}
	}
	return out
}

// flushConntrack deletes stale conntrack entries. It deletes all entries for dead endpoints. For
// UDP, where clients cannot detect a stale entry, it also deletes those for withdrawn endpoints and
// for the previous targets of a port.
func (t *DataPlane) flushConntrack(ctx context.Context) error {
	var last time.Time
	for {
		removed, ok := t.gatherRemoved(ctx, last)
		if !ok {
			return nil
		}
		last = time.Now()
		t.mu.Lock()
		removed = t.model.dropInUse(removed)
		stale := loadbalancer.Stale{Current: maps.Clone(t.retargeted)}
		clear(t.retargeted)
		t.mu.Unlock()
		if err := t.abortConnections(removed); err != nil { // first, because it needs the conntrack entries
			t.log.Warn("failed to close connections to a lost node", "err", err)
		}
		for _, e := range removed {
			if e.dead {
				stale.Deleted = append(stale.Deleted, e.addr)
			} else {
				stale.UDP = append(stale.UDP, e.addr)
			}
		}
		if _, err := t.cfg.Table.Forget(stale); err != nil {
			t.log.Warn("failed to flush stale conntrack entries", "err", err)
		}
	}
}

// abortConnections closes the local Pods' connections with the removed endpoints of lost nodes. A
// flush resets a connection only with its next packet. Without this, a client would wait for a
// response indefinitely, and a database would keep the locks of a client that no longer exists.
func (t *DataPlane) abortConnections(removed []removedEndpoint) error {
	var lost []netip.Addr
	for _, e := range removed {
		if e.lost {
			lost = append(lost, e.addr)
		}
	}
	if len(lost) == 0 {
		return nil
	}

	connections, err := t.cfg.Table.Connections(lost)
	if err != nil {
		return err
	}
	byAddr := map[netip.Addr][]network.Connection{}
	for _, c := range connections {
		byAddr[c.Local.Addr()] = append(byAddr[c.Local.Addr()], network.Connection(c))
	}

	t.mu.Lock()
	pods := maps.Clone(t.localPods)
	t.mu.Unlock()

	var errs []error
	for uid, pod := range pods {
		if list := byAddr[pod.Addr]; len(list) > 0 {
			errs = append(errs, t.cfg.AbortConnections(uid, list))
		}
	}
	return errors.Join(errs...)
}

// A flush scans the whole conntrack table, which takes 10 ms or more, so removals are batched.
const (
	flushDelay        = 100 * time.Millisecond // delay after the first removal
	lazyFlushInterval = 2 * time.Second        // minimum interval between lazy flushes, as when Job Pods exit
)

// gatherRemoved waits until the next flush is due, and returns the endpoints that were removed in
// the meantime. ok is false if ctx is canceled.
func (t *DataPlane) gatherRemoved(ctx context.Context, last time.Time) (removed []removedEndpoint, ok bool) {
	var due time.Time
	var timeout <-chan time.Time
	for {
		wait := flushDelay
		select {
		case <-ctx.Done():
			return nil, false
		case <-timeout:
			return removed, true
		case e := <-t.flushes:
			removed = append(removed, e)
			if e.lazy {
				wait = max(wait, time.Until(last.Add(lazyFlushInterval)))
			}
		case <-t.retargetSignal:
		}
		if at := time.Now().Add(wait); due.IsZero() || at.Before(due) {
			due = at
			timeout = time.After(wait)
		}
	}
}
