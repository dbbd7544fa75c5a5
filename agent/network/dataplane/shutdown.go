package dataplane

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

const (
	// closePortsTimeout limits the wait for open connections, which may be idle. The router has the
	// same limit.
	closePortsTimeout = 5 * time.Second
	// closePortsPoll is the delay before each count of the open connections. A connection counts only
	// after its handshake, so the delay covers a round trip to a distant client.
	closePortsPoll = 300 * time.Millisecond
	// reopenDelay is how long the ports stay closed if the host does not go down after all.
	reopenDelay = time.Minute
)

// ClosePorts prepares for the host to go down. It refuses new connections to the Services' ports on
// this node's addresses, so that clients try another node, and waits for the open ones. Otherwise
// the kernel would forward connections to other nodes' Pods until its last moment, and lose those
// in progress. The ports open again with the next agent, or after reopenDelay.
func (t *DataPlane) ClosePorts(ctx context.Context) error {
	t.closePorts(context.WithoutCancel(ctx))
	for end := time.Now().Add(closePortsTimeout); ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(closePortsPoll):
		}
		traffic, err := t.cfg.Table.Traffic(ctx)
		if err != nil {
			return fmt.Errorf("count connections to published ports: %w", err)
		}
		var open uint64
		for f, counts := range traffic {
			if !f.Addr.IsValid() && f.Protocol == loadbalancer.TCP { // a UDP flow has no end
				open += counts.Open
			}
		}
		if open == 0 {
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("connections to published ports that are still open after %s: %d", closePortsTimeout, open)
		}
	}
}

func (t *DataPlane) closePorts(ctx context.Context) {
	update := func() {
		if t.initialized && !t.stopping {
			t.change(ctx, &loadbalancer.Change{}, t.model.all())
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closedUntil = time.Now().Add(reopenDelay)
	update()
	time.AfterFunc(reopenDelay, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		update()
	})
}

// effectiveFrontends returns a Service's frontends as the table must have them. The caller holds mu.
func (t *DataPlane) effectiveFrontends(s *service) map[loadbalancer.Frontend]loadbalancer.Service {
	frontends := t.frontends(s)
	t.holdFrontends(s, frontends)
	if time.Now().Before(t.closedUntil) {
		for f, svc := range frontends {
			if !f.Addr.IsValid() && f.Protocol == loadbalancer.TCP {
				svc.Endpoints = nil
				svc.Silent = false
				svc.Hold = false
				frontends[f] = svc
			}
		}
	}
	return frontends
}
