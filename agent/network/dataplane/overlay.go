package dataplane

import (
	"context"
	"net/netip"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/netprobe"
	"github.com/skein-dev/skein/runtime/overlay"
)

// setOverlay sets up the routes and tunnels to the other nodes. The caller holds mu.
func (t *DataPlane) setOverlay(ctx context.Context) {
	cfg := overlay.Config{
		Mode: t.cfg.Mode, Pods: t.cfg.Ranges.Pods(), Services: t.cfg.Ranges.Services(), Network: t.cfg.Network, Port: object.TunnelPort,
		Resolver: Resolver, Router: routernet.LocalAddr, Self: overlay.Peer{Name: t.cfg.Node, Addr: t.cfg.Address},
		Local: append([]netip.Addr{RelayAddr.Addr()}, t.model.hostGateways...),
	}
	for name, n := range t.model.nodes {
		switch {
		case name == t.cfg.Node:
			cfg.Self.Blocks = n.blocks
		case n.addr.IsValid() && len(n.blocks) > 0:
			peer := overlay.Peer{Name: name, Addr: n.addr, Blocks: n.blocks, Key: n.key, Tunnel: fallsBack(t.model.nodes[t.cfg.Node].mode, n.mode)}
			if n.mode != "" {
				peer.Probe = t.probeAddrs(n)[netprobe.Secondary]
			}
			cfg.Peers = append(cfg.Peers, peer)
		}
	}
	if t.cfg.Key != nil {
		cfg.Encrypt = true
		cfg.PrivateKey = [32]byte(t.cfg.Key.Bytes())
		cfg.WireGuardPort = object.WireGuardPort
	}
	mtu := t.MTU()
	err := t.cfg.Overlay.Set(ctx, cfg)
	if ctx.Err() != nil {
		return
	}
	if t.MTU() != mtu {
		t.mtuChanged.Notify()
	}
	text := ""
	if err != nil {
		text = err.Error()
	}
	if text != "" && text != t.lastOverlayErr { // log each error once
		t.log.Warn("failed to set up routes to some nodes", "err", text)
	}
	t.lastOverlayErr = text
}

// encryptedLink returns the only link on which traffic from other nodes' Pods is accepted, or "" if
// any link is allowed.
func (t *DataPlane) encryptedLink() string {
	if t.cfg.Key == nil {
		return ""
	}
	return overlay.WireGuardLink
}

// MTU returns the MTU of Pod links, in bytes.
func (t *DataPlane) MTU() int { return t.cfg.Overlay.MTU() }
