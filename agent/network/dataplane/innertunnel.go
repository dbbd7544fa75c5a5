package dataplane

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/skein-dev/skein/agent/object"
)

// With encryption, visitors keep their addresses by taking VXLAN inside WireGuard. A host's firewall may drop
// that, so a node tests it. Only a node that fails the test hides its visitors behind its own address, since it
// would otherwise lose those that it served before.

const (
	innerTestInterval = time.Minute
	innerTestRetry    = 2 * time.Second
)

// usesInnerTunnel reports whether this node may forward visitors with their own addresses. The caller holds mu.
func (t *DataPlane) usesInnerTunnel() bool { return t.innerOpen == nil || *t.innerOpen }

// returnsReplies reports whether other nodes may forward visitors to this node with their own addresses.
// The caller holds mu.
func (t *DataPlane) returnsReplies() bool {
	if t.cfg.Key == nil || t.innerOpen != nil {
		return t.usesInnerTunnel()
	}
	return t.model.nodes[t.cfg.Node].returns || len(t.localPods) == 0 // the previous agent's result, unless nothing is at stake
}

// testInnerTunnel repeats the test until ctx is canceled. It calls changed after a new result.
func (t *DataPlane) testInnerTunnel(ctx context.Context, changed func()) error {
	if t.cfg.Key == nil || t.cfg.Reaches == nil {
		return nil
	}
	select {
	case <-ctx.Done():
	case <-t.ready:
	}

	for delay := time.Duration(0); pause(ctx, delay); {
		delay = innerTestRetry
		open, err := t.firewallAdmitsTunnel(ctx)
		if err != nil {
			t.log.Debug("failed to test the tunnel for visitors", "err", err)
			continue
		}

		t.mu.Lock()
		differs := open != t.usesInnerTunnel()
		t.innerOpen = &open
		alone := len(t.model.nodes) == 1
		t.mu.Unlock()
		if differs {
			changed()
		}
		if open || alone {
			delay = innerTestInterval
		}
	}
	return nil
}

// firewallAdmitsTunnel reports whether Pod addresses reach the tunnel's port. It uses TCP, which has an answer.
// The firewall's rule for the tunnel covers both protocols.
func (t *DataPlane) firewallAdmitsTunnel(ctx context.Context) (bool, error) {
	t.mu.Lock()
	blocks := t.model.nodes[t.cfg.Node].blocks
	t.mu.Unlock()
	if len(blocks) == 0 {
		return false, errors.New("the node has no Pod addresses yet")
	}

	at := netip.AddrPortFrom(blocks[0].Addr(), object.TunnelPort)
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
	return !t.usesInnerTunnel() && len(t.model.nodes) > 1
}
