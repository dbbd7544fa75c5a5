package selftest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/runtime/firewall"
	"github.com/skein-dev/skein/runtime/netprobe"
)

// faults describes a simulated network.
type faults struct {
	setup                  error
	dns, forward, service  bool // blocked
	direct, tunnel         bool // blocked
	peersDown              bool
	rejectedOn             string // link whose clients firewalld rejects
	overlap                bool
	blackHole, reportedMTU int // largest packet that reaches a peer; 0 means no limit
	loss                   float64
}

// A network simulates the network around a Tester.
type network struct {
	*Tester

	mu        sync.Mutex
	faults    faults
	topology  *Topology
	random    *rand.Rand
	sent      uint32
	replies   []netprobe.Reply
	verdicts  []Verdict
	fallbacks int
}

func testPeer(i int, path string) Peer {
	primary, secondary := networking.Ranges{}.ProbeAddresses(netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 64, byte(i), 0}), 24))
	return Peer{
		Name: fmt.Sprint("n", i), Addr: netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}),
		Probes: [2]netip.Addr{primary, secondary}, Path: path, Mode: core.PodNetworkAuto,
	}
}

// start runs the Tester of n1, whose peers are n2 and n3. The host reports a ufw firewall while any
// fault is set.
func start(t *testing.T, mode core.PodNetworkMode, path string, f faults) *network {
	n := &network{faults: f, random: rand.New(rand.NewPCG(1, 2)), topology: &Topology{
		Local:   netprobe.Config{Addrs: testPeer(1, "").Probes, MTU: 1500 - overhead[path], Resolver: netip.MustParseAddr("169.254.53.53")},
		Service: netip.MustParseAddr("10.96.0.0"), Link: "ens3", Peers: []Peer{testPeer(2, path), testPeer(3, path)},
	}}
	ufw := []firewall.Filter{{Manager: firewall.UFW}}
	n.Tester = New(Config{
		Node: "n1", Mode: mode, Prober: n, Logger: slog.New(slog.DiscardHandler),
		Topology: func() *Topology { return n.topology },
		Alive:    func(string) (alive bool) { n.locked(func() { alive = !n.faults.peersDown }); return alive },
		Firewall: func() (host firewall.Host, _ error) {
			n.locked(func() {
				if n.faults != (faults{}) {
					host = firewall.Host{Input: ufw, Forward: ufw}
				}
			})
			return host, nil
		},
		Rejects: func(packets []firewall.Packet) (rejects bool, _ error) {
			n.locked(func() {
				rejects = slices.ContainsFunc(packets, func(p firewall.Packet) bool { return p.In == n.faults.rejectedOn })
			})
			return rejects, nil
		},
		Overlaps: func(networking.Ranges) (found []string, _ error) {
			n.locked(func() {
				if n.faults.overlap {
					found = []string{"the route 10.70.0.0/16 overlaps"}
				}
			})
			return found, nil
		},
		FallBack: func(string) { n.locked(func() { n.fallbacks++ }) },
		Report:   func(v Verdict) { n.locked(func() { n.verdicts = append(n.verdicts, v) }) },
	})
	ctx, cancel := context.WithCancel(t.Context())
	var run sync.WaitGroup
	run.Go(func() { n.Run(ctx) })
	t.Cleanup(func() { cancel(); run.Wait() })
	return n
}

func (n *network) locked(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

// advance lets d elapse with the given faults, and returns the verdicts and fallbacks in that time.
func (n *network) advance(d time.Duration, f faults) (verdicts []Verdict, fallbacks int) {
	n.locked(func() { n.faults = f })
	time.Sleep(d)
	synctest.Wait()
	n.locked(func() {
		verdicts = n.verdicts
		fallbacks = n.fallbacks
		n.verdicts = nil
		n.fallbacks = 0
	})
	return verdicts, fallbacks
}

func (n *network) Setup(netprobe.Config) (err error) {
	n.locked(func() { err = n.faults.setup })
	return err
}

func (n *network) Close() {}

func (n *network) Receive() (replies []netprobe.Reply) {
	n.locked(func() {
		replies = n.replies
		n.replies = nil
	})
	return replies
}

func (n *network) Send(p netprobe.Probe) (uint32, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sent++
	f := n.faults
	reply := netprobe.Reply{ID: n.sent}
	var lost bool
	switch {
	case f.setup != nil:
		return 0, f.setup
	case p.DNS:
		lost = f.dns
	case p.To == n.topology.Service:
		lost = f.forward || f.service
	case p.To == n.topology.Local.Addrs[netprobe.Secondary]:
		lost = f.forward
	default:
		blocked := f.direct
		if p.From == netprobe.Secondary || n.topology.Peers[0].Path != PathDirect {
			blocked = f.tunnel
		}
		lost = blocked || f.forward || f.peersDown || n.random.Float64() < f.loss
		if f.reportedMTU > 0 && p.Size > f.reportedMTU {
			reply.MTU = f.reportedMTU
		} else if f.blackHole > 0 && p.Size > f.blackHole {
			lost = true
		}
	}
	if !lost {
		n.replies = append(n.replies, reply)
	}
	return n.sent, nil
}

func TestFaultIsReportedOnceAndCleared(t *testing.T) {
	t.Parallel()
	const auto = core.PodNetworkAuto
	tests := map[string]struct {
		mode            core.PodNetworkMode
		path            string
		faults          faults
		reason, message string
	}{
		"DNS":                        {auto, PathDirect, faults{dns: true}, core.ReasonDNSBlocked, "Run as root on n1: ufw allow from 10.64.0.0/12 to 169.254.53.53 port 53"},
		"forwarding":                 {auto, PathDirect, faults{forward: true}, core.ReasonForwardingBlocked, "forwarded packets. Run as root on n1: " + firewall.ManageCommand},
		"both":                       {auto, PathDirect, faults{forward: true, dns: true}, core.ReasonForwardingBlocked, firewall.ManageCommand + " && ufw allow from"},
		"Service":                    {auto, PathDirect, faults{service: true}, core.ReasonServiceUnreachable, "cannot reach Services"},
		"setup":                      {auto, PathDirect, faults{setup: errors.New("no veth")}, core.ReasonProbeSetupFailed, "no veth"},
		"VXLAN":                      {auto, PathVXLAN, faults{tunnel: true}, core.ReasonPeerUnreachable, "ufw allow 4789/udp"},
		"WireGuard":                  {auto, PathWireGuard, faults{tunnel: true}, core.ReasonPeerUnreachable, "ufw allow 51820/udp"},
		"no path":                    {auto, PathDirect, faults{direct: true, tunnel: true}, core.ReasonPeerUnreachable, "VXLAN packets are lost too"},
		"explicit":                   {core.PodNetworkDirect, PathDirect, faults{direct: true}, core.ReasonPeerUnreachable, "on n2, n3: direct routing fails, probably because the network drops packets with Pod addresses, and --pod-network direct"},
		"MTU":                        {auto, PathDirect, faults{blackHole: 1399}, core.ReasonPathMTUTooSmall, "ip link set dev ens3 mtu 1399"},
		"MTU, VXLAN":                 {auto, PathVXLAN, faults{blackHole: 1230}, core.ReasonPathMTUTooSmall, "ip link set dev ens3 mtu 1280"},
		"MTU below the reported one": {auto, PathDirect, faults{reportedMTU: 1450, blackHole: 1300}, core.ReasonPathMTUTooSmall, "mtu 1300"},
	}
	for name, tt := range tests {
		for _, healthyFor := range []time.Duration{0, time.Minute} {
			t.Run(fmt.Sprint(name, "/after ", healthyFor), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var n *network
					if healthyFor == 0 { // as after a restart, which must not clear the verdict
						n = start(t, tt.mode, tt.path, tt.faults)
					} else {
						n = start(t, tt.mode, tt.path, faults{})
						n.advance(healthyFor, faults{})
					}
					got, _ := n.advance(25*time.Second, tt.faults)
					if len(got) != 1 || !got[0].Failed || got[0].Reason != tt.reason || !strings.Contains(got[0].Message, tt.message) {
						t.Fatalf("verdicts = %+v, want one %s with %q", got, tt.reason, tt.message)
					}
					if more, fallbacks := n.advance(10*time.Minute, tt.faults); len(more)+fallbacks > 0 {
						t.Errorf("with the fault unchanged: got verdicts %+v and %d fallbacks, want none", more, fallbacks)
					}
					if got, _ := n.advance(10*time.Second, faults{}); len(got) != 1 || got[0].Failed {
						t.Errorf("verdicts after the repair = %+v, want one that passes", got)
					}
				})
			})
		}
	}
}

func TestHostConfigurationIsInspected(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		path            string
		faults          faults
		reason, message string
	}{
		"clients":            {PathDirect, faults{rejectedOn: "ens3"}, core.ReasonClientsBlocked, "--add-egress-zone=trusted"},
		"clients, VXLAN":     {PathVXLAN, faults{rejectedOn: "sk-vxlan"}, core.ReasonClientsBlocked, "--add-egress-zone=trusted"},
		"clients, WireGuard": {PathWireGuard, faults{rejectedOn: "ens3"}, core.ReasonSelfTestPassed, ""},
		"overlap":            {PathDirect, faults{overlap: true}, core.ReasonRangeOverlap, "the route 10.70.0.0/16 overlaps"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := start(t, core.PodNetworkAuto, tt.path, tt.faults)
				got, _ := n.advance(time.Minute, tt.faults)
				if len(got) != 1 || got[0].Reason != tt.reason || !strings.Contains(got[0].Message, tt.message) {
					t.Fatalf("verdicts = %+v, want one %s with %q", got, tt.reason, tt.message)
				}
				if cleared, _ := n.advance(20*time.Second, faults{}); got[0].Failed && (len(cleared) != 1 || cleared[0].Failed) {
					t.Errorf("verdicts after the repair = %+v, want one that passes", cleared)
				}
			})
		})
	}
}

func TestSetupErrorIsReportedInsteadOfAGuess(t *testing.T) {
	t.Parallel()
	tester := Tester{topology: Topology{Err: errors.New("no interface has the advertised address")}}
	got := tester.problems(func(*check) bool { return true })
	if len(got) != 1 || got[0].Text != "Cannot set up the Pod network: no interface has the advertised address." {
		t.Errorf("problems = %+v, want only the setup error", got)
	}
}

func TestNoFalseAlarm(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		faults   faults
		duration time.Duration
	}{
		"packet loss":        {faults{loss: 0.3}, time.Hour},
		"peers are down":     {faults{peersDown: true}, time.Hour},
		"peers restart":      {faults{direct: true, tunnel: true}, 10 * time.Second},
		"DNS stalls":         {faults{dns: true}, 5 * time.Second},
		"unused VXLAN port":  {faults{tunnel: true}, time.Hour},
		"path MTU discovery": {faults{reportedMTU: 1400}, time.Hour},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := start(t, core.PodNetworkAuto, PathDirect, faults{})
				if got, _ := n.advance(time.Minute, faults{}); len(got) != 1 || got[0].Failed {
					t.Fatalf("first verdicts = %+v, want one that passes", got)
				}
				during, fallbacks := n.advance(tt.duration, tt.faults)
				after, more := n.advance(time.Minute, faults{})
				if len(during)+len(after)+fallbacks+more > 0 {
					t.Errorf("got verdicts %+v during the fault, %+v after it, and %d fallbacks; want none", during, after, fallbacks+more)
				}
			})
		})
	}
}

func TestFallbackPrecedesFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := start(t, core.PodNetworkAuto, PathDirect, faults{})
		n.advance(time.Minute, faults{})
		if verdicts, fallbacks := n.advance(12*time.Second, faults{direct: true}); fallbacks == 0 || len(verdicts) > 0 {
			t.Errorf("got %d fallbacks and verdicts %+v, want a fallback and no verdict", fallbacks, verdicts)
		}
	})
}

func TestCheckReportsCurrentState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := start(t, core.PodNetworkAuto, PathDirect, faults{})
		n.advance(time.Minute, faults{})
		n.advance(0, faults{dns: true})
		for range 3 {
			if got, err := n.Check(t.Context()); err != nil || len(got) != 1 || got[0].Reason != core.ReasonDNSBlocked {
				t.Errorf("Check() = %+v, %v; want %s", got, err, core.ReasonDNSBlocked)
			}
		}
		if verdicts, _ := n.advance(0, faults{}); len(verdicts) > 0 {
			t.Errorf("Check triggered an early verdict: %+v", verdicts)
		}
		if got, err := n.Check(t.Context()); err != nil || len(got) > 0 {
			t.Errorf("Check() after the repair = %+v, %v; want no problems", got, err)
		}
	})
}

func TestSelectPeers(t *testing.T) {
	t.Parallel()
	for _, size := range []int{2, 3, 5, 200} {
		// Only the first node and the middle one still route directly to each other.
		direct := []int{0, size / 2}
		probedBy := map[string][]int{}
		for self := range size {
			var others []Peer
			for i := range size {
				if i != self && slices.Contains(direct, i) && slices.Contains(direct, self) {
					others = append(others, testPeer(i, PathDirect))
				} else if i != self {
					others = append(others, testPeer(i, PathVXLAN))
				}
			}
			selected := SelectPeers(testPeer(self, "").Addr, others)
			if len(selected) > 4 {
				t.Errorf("%d nodes: node %d probes %d peers, want at most 4", size, self, len(selected))
			}
			for _, p := range selected {
				probedBy[p.Name] = append(probedBy[p.Name], self)
			}
		}
		if len(probedBy) != size {
			t.Errorf("%d of %d nodes are probed, want all", len(probedBy), size)
		}
		if !slices.Contains(probedBy["n0"], size/2) {
			t.Errorf("%d nodes: the last direct route is not probed", size)
		}
	}
}

func TestAdviceSurvivesReboot(t *testing.T) {
	t.Parallel()
	for manager, volatile := range map[firewall.Manager]bool{
		firewall.UFW: false, firewall.Firewalld: false, firewall.Docker: true, firewall.IPTables: true, firewall.NFTables: true,
	} {
		filters := []firewall.Filter{{Manager: manager}}
		host := firewall.Host{Input: filters, Forward: filters}
		forwarding := blocked("", host.AllowForwarding(netip.MustParsePrefix("10.64.0.0/12")), "", "", "")
		tunnel, _ := openTunnel(host, 4789)

		if got := strings.Contains(tunnel, "loads at boot"); got != volatile {
			t.Errorf("%s: %q mentions the boot: got %t, want %t", manager, tunnel, got, volatile)
		}
		// The agent restores its own rules.
		if got := strings.Contains(forwarding.Text, "loads at boot"); got != (manager == firewall.NFTables) {
			t.Errorf("%s: %q mentions the boot: %t", manager, forwarding.Text, got)
		}
	}
}
