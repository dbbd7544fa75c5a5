package selftest

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/firewall"
	"github.com/skein-dev/skein/runtime/netprobe"
	"github.com/skein-dev/skein/runtime/overlay"
)

// inspectInterval is the time between two inspections of the host's configuration.
const inspectInterval = 15 * time.Second

// someClient stands for a client outside the cluster. No rule is expected to name this address,
// which is reserved for documentation.
var someClient = netip.MustParseAddr("198.51.100.199")

// inspect looks for the problems in the host's configuration that probes cannot find, because
// probes have only Pod addresses.
func (t *Tester) inspect() {
	t.inspected = slices.Concat(t.blockedClients(), t.overlaps())
	t.inspectedAt = time.Now()
}

// blockedClients returns a Problem if firewalld rejects the connections that other nodes forward
// from outside clients to this node's Pods. These connections keep the client's address.
func (t *Tester) blockedClients() []Problem {
	if t.cfg.Rejects == nil {
		return nil
	}
	var packets []firewall.Packet
	for _, p := range t.peers {
		packet := firewall.Packet{From: someClient, To: t.topology.Local.Addrs[netprobe.Primary], Out: netprobe.Primary.Link()}
		switch p.Path {
		case PathVXLAN:
			packet.In = overlay.VXLANLink
		case PathDirect:
			packet.In = t.topology.Link
			if t.cfg.Mode == core.PodNetworkDirect {
				packet.From = p.Addr // a peer behind a gateway replaces the client's address
			}
		default:
			continue // WireGuard carries only Pod addresses
		}
		packets = append(packets, packet)
	}
	rejected, err := t.cfg.Rejects(packets)
	if err != nil {
		t.cfg.Logger.Debug("cannot read firewalld's rules", "err", err)
	}
	if !rejected {
		return nil
	}
	return []Problem{{
		Reason:   core.ReasonClientsBlocked,
		Text:     "Published ports of this node's Pods do not answer at other nodes: the host firewall (firewalld) blocks clients that other nodes forward.",
		Commands: firewall.AllowClientsInFirewalld(),
	}}
}

// overlaps returns a Problem if the host uses addresses in the cluster's ranges.
func (t *Tester) overlaps() []Problem {
	if t.cfg.Overlaps == nil {
		return nil
	}
	found, err := t.cfg.Overlaps(t.cfg.Ranges)
	if err != nil {
		t.cfg.Logger.Debug("cannot check for overlapping addresses", "err", err)
		return slices.DeleteFunc(slices.Clone(t.inspected), func(p Problem) bool { return p.Reason != core.ReasonRangeOverlap })
	}
	if len(found) == 0 {
		return nil
	}
	return []Problem{{
		Reason: core.ReasonRangeOverlap,
		Text: "The node and its Pods may not reach other hosts in the cluster's ranges: " + strings.Join(found, "; ") +
			". Renumber that network, or restore a backup into a new cluster with another --pod-cidr and --service-cidr. " +
			"If the overlap is harmless, start the agent with --allow-cidr-overlap.",
	}}
}
