package dataplane

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/skein-dev/skein/agent/object"
)

// With encryption, visitors keep their addresses by taking VXLAN inside WireGuard. A host's firewall may drop
// that, so a node uses it only after a test. Otherwise it would lose the visitors that it served before.

const (
	innerTestInterval = time.Minute
	innerTestRetry    = 2 * time.Second
)

// returnsReplies reports whether this node sends replies back through the node that accepted a connection,
// and receives them from other nodes. The caller holds mu.
func (t *DataPlane) returnsReplies() bool {
	if t.cfg.Key == nil {
		return true
	}
	if t.innerOpen == nil {
		return t.model.nodes[t.cfg.Node].returns // the result of the previous agent
	}
	return *t.innerOpen
}

// testInnerTunnel repeats the test until ctx is canceled. It calls changed after a new result.
func (t *DataPlane) testInnerTunnel(ctx context.Context, changed func()) error {
	if t.cfg.Key == nil || t.cfg.Reaches == nil {
		return nil
	}

	for delay := time.Duration(0); pause(ctx, delay); {
		t.mu.Lock()
		blocks := t.model.nodes[t.cfg.Node].blocks
		needed := t.initialized && len(t.model.nodes) > 1 && len(blocks) > 0
		t.mu.Unlock()

		delay = innerTestRetry
		if !needed {
			continue
		}
		open, err := t.firewallAdmits(ctx, netip.AddrPortFrom(blocks[0].Addr(), object.TunnelPort))
		if err != nil {
			t.log.Debug("failed to test the tunnel for visitors", "err", err)
			continue
		}

		t.mu.Lock()
		differs := open != t.returnsReplies()
		t.innerOpen = &open
		t.mu.Unlock()
		if differs {
			changed()
		}
		if open {
			delay = innerTestInterval
		}
	}
	return nil
}

// firewallAdmits reports whether Pod addresses reach a port of the host. It uses TCP, which has an answer.
// The firewall's rule for the tunnel covers both protocols.
func (t *DataPlane) firewallAdmits(ctx context.Context, at netip.AddrPort) (bool, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp4", at.String())
	if err != nil {
		return false, err
	}
	defer listener.Close()
	return t.cfg.Reaches(ctx, at)
}

// hidesVisitors reports whether the host's firewall has failed the test.
func (t *DataPlane) hidesVisitors() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.innerOpen != nil && !*t.innerOpen && len(t.model.nodes) > 1
}
