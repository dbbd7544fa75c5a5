// Package selftest continuously tests the Pod network from this node. It probes cluster DNS, a
// local Pod, a Service, and Pods on a few other nodes. It decides when a failure is real, explains
// the failure, and requests a fallback to VXLAN if that would help. The caller supplies the
// topology and publishes the verdicts.
package selftest

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/runtime/firewall"
	"github.com/skein-dev/skein/runtime/netprobe"
)

const (
	// Each round evaluates the probes of the previous round and sends new ones. As a result, an
	// idle agent wakes only once per interval, and a stalled agent misses no replies.
	idleInterval  = 3 * time.Second
	retryInterval = time.Second // while a failure is unconfirmed
	// retryCopies is the number of copies of a probe that are sent after a failed round.
	retryCopies = 3
	// replyTimeout is how long after sending a probe its reply is still accepted.
	replyTimeout = 5 * time.Second
	// setupEvery is the number of failed rounds between two repairs of the probe namespaces.
	setupEvery = 10
)

// checkWaits lists how long Check waits for replies in each of its rounds.
var checkWaits = [...]time.Duration{50 * time.Millisecond, 200 * time.Millisecond, 400 * time.Millisecond, 850 * time.Millisecond}

// A Prober sends probes. It is implemented by netprobe.Prober.
type Prober interface {
	Setup(netprobe.Config) error
	Send(netprobe.Probe) (id uint32, err error)
	Receive() []netprobe.Reply
	Close()
}

// Topology describes the targets that the node probes.
type Topology struct {
	Local   netprobe.Config
	Service netip.Addr // Service address that leads to the secondary probe namespace
	Link    string     // the interface through which the node reaches its peers
	Peers   []Peer     // as returned by SelectPeers
	// Err is the reason why the node's routes and forwarding could not be set up at all.
	Err error
}

// Config configures a Tester.
type Config struct {
	Node   string
	Mode   core.PodNetworkMode // the configured mode, before any fallback
	Ranges networking.Ranges
	Prober Prober
	// Topology returns the current topology, or nil until the node's network is set up.
	Topology func() *Topology
	// Alive reports whether gossip considers a peer alive.
	Alive    func(peer string) bool
	Firewall func() (firewall.Host, error)
	// Rejects reports whether firewalld refuses to forward any of the packets. It may be nil.
	Rejects func([]firewall.Packet) (bool, error)
	// Overlaps describes the host's networks that overlap the ranges. It may be nil.
	Overlaps func(networking.Ranges) ([]string, error)
	// FallBack is called in each round in which VXLAN has proved to work where direct routing does
	// not. It must not block.
	FallBack func(peer string)
	// Report is called with the first verdict and whenever the verdict changes. It must not block.
	Report func(Verdict)
	Logger *slog.Logger
}

// A Tester runs the self-test of one node.
type Tester struct {
	cfg    Config
	checks chan chan []Problem // requests from Check

	// These fields are owned by Run.
	topology          Topology
	ready             bool  // Prober is set up for topology.Local
	setupErr          error // result of the last Prober.Setup
	dns, pod, service check
	peers             []*peerState
	firewall          firewall.Host // read before sending probes while a check is failing
	inspected         []Problem     // found by the last call to inspect
	inspectedAt       time.Time
	inFlight          map[uint32]sentProbe
	verdict           *Verdict // last reported

	mu      sync.Mutex
	results map[string]bool
}

// A sentProbe is a probe whose reply has not arrived yet.
type sentProbe struct {
	at      time.Time
	replied func(netprobe.Reply)
}

// New returns a Tester that does nothing until Run is called.
func New(cfg Config) *Tester {
	return &Tester{cfg: cfg, checks: make(chan chan []Problem), inFlight: map[uint32]sentProbe{}}
}

// Run probes until ctx is canceled.
func (t *Tester) Run(ctx context.Context) error {
	defer t.cfg.Prober.Close()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
			t.evaluate()
		case answer := <-t.checks:
			answer <- t.checkNow(ctx)
		}
		if t.ready && time.Since(t.inspectedAt) >= inspectInterval {
			t.inspect()
		}
		t.updateVerdict()
		t.send()
		timer.Reset(t.interval())
	}
}

// Check probes immediately and returns the problems that it finds, without waiting for failures to
// be confirmed. It takes 1.5 s if a probe fails.
func (t *Tester) Check(ctx context.Context) ([]Problem, error) {
	answer := make(chan []Problem, 1)
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case t.checks <- answer:
		return <-answer, nil
	}
}

func (t *Tester) checkNow(ctx context.Context) []Problem {
	// Replies to earlier probes may be out of date, so do not count them for this check.
	t.receive()
	for _, c := range t.allChecks() {
		if c.answered {
			c.finish()
		}
	}
	clear(t.inFlight)
	for _, wait := range checkWaits {
		t.send()
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
		}

		t.evaluate()
		if !slices.ContainsFunc(t.allChecks(), (*check).failing) {
			break
		}
	}
	t.inspect()
	return t.problems(func(c *check) bool { return c.failures >= len(checkWaits) })
}

// Results returns whether each kind of probe succeeds. It is empty before the first verdict.
func (t *Tester) Results() map[string]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.results
}

// allChecks returns the checks that count towards the verdict.
func (t *Tester) allChecks() []*check {
	all := []*check{&t.dns, &t.pod, &t.service}
	for _, p := range t.peers {
		all = append(all, &p.small, &p.full)
	}
	return all
}

func (t *Tester) interval() time.Duration {
	unconfirmed := func(c *check) bool { return c.failing() && !c.confirmed() }
	fallingBack := func(p *peerState) bool { return p.tunnelOnly.failing() && !p.tunnelOnly.confirmed() }
	if t.verdict == nil || slices.ContainsFunc(t.allChecks(), unconfirmed) || slices.ContainsFunc(t.peers, fallingBack) {
		return retryInterval
	}
	return idleInterval
}

func (t *Tester) receive() {
	for _, r := range t.cfg.Prober.Receive() {
		if probe, ok := t.inFlight[r.ID]; ok {
			delete(t.inFlight, r.ID)
			probe.replied(r)
		}
	}
	for id, probe := range t.inFlight {
		if time.Since(probe.at) > replyTimeout {
			delete(t.inFlight, id)
		}
	}
}

// evaluate ends a round.
func (t *Tester) evaluate() {
	t.receive()
	t.dns.finish()
	t.pod.finish()
	t.service.finish()
	for _, p := range t.peers {
		p.finish(t.cfg.Alive)
		if p.tunnelOnly.confirmed() {
			t.cfg.FallBack(p.Name)
		}
	}
}

// send begins a round.
func (t *Tester) send() {
	topology := t.cfg.Topology()
	if topology == nil {
		return
	}
	t.adopt(topology)
	// Read the firewall rules before sending the probes. If a firewall drops the probes and is then
	// removed, it must still be reported as the cause for this round.
	if slices.ContainsFunc(t.allChecks(), func(c *check) bool { return c.failures >= len(checkWaits)-1 }) {
		var err error
		if t.firewall, err = t.cfg.Firewall(); err != nil {
			t.cfg.Logger.Debug("cannot read all firewall rules", "err", err)
		}
	}
	t.probe(&t.dns, localTimeout, netprobe.Probe{DNS: true})
	t.probe(&t.pod, localTimeout, netprobe.Probe{To: topology.Local.Addrs[netprobe.Secondary]})
	t.probe(&t.service, localTimeout, netprobe.Probe{To: topology.Service})
	for _, p := range t.peers {
		t.probePeer(p)
	}
}

// adopt switches to the given topology. The state of a peer is kept unless its path has changed.
func (t *Tester) adopt(topology *Topology) {
	// Another program may have removed a probe's link or route.
	repair := t.pod.failures%setupEvery == 2
	if !t.ready || repair || topology.Local != t.topology.Local {
		t.setupErr = t.cfg.Prober.Setup(topology.Local)
		t.ready = t.setupErr == nil
	}
	if !slices.Equal(topology.Peers, t.topology.Peers) || topology.Local != t.topology.Local {
		old := t.peers
		t.peers = nil
		for _, peer := range topology.Peers {
			state := &peerState{Peer: peer}
			if i := slices.IndexFunc(old, func(p *peerState) bool { return p.Peer == peer }); i >= 0 {
				state = old[i]
			}
			if state.size == 0 || topology.Local.MTU != t.topology.Local.MTU {
				state.resize(topology.Local.MTU)
			}
			t.peers = append(t.peers, state)
		}
	}
	t.topology = *topology
}

// probe sends a probe for c. If probes keep failing for timeout, c is confirmed as failed.
func (t *Tester) probe(c *check, timeout time.Duration, probe netprobe.Probe) {
	c.begin(timeout)
	t.transmit(probe, c.copies(), func(r netprobe.Reply) { c.answered = c.answered || r.MTU == 0 })
}

func (t *Tester) transmit(probe netprobe.Probe, copies int, replied func(netprobe.Reply)) {
	for range copies {
		// A probe that cannot be sent counts as lost.
		if id, err := t.cfg.Prober.Send(probe); err == nil {
			t.inFlight[id] = sentProbe{time.Now(), replied}
		}
	}
}

// updateVerdict reports the verdict if it has changed.
func (t *Tester) updateVerdict() {
	problems := t.problems((*check).confirmed)
	// After a restart, keep the previous agent's verdict until a problem is confirmed or every
	// check has passed once.
	if t.verdict == nil && !slices.ContainsFunc(t.allChecks(), (*check).confirmed) && slices.ContainsFunc(t.allChecks(), func(c *check) bool { return !c.passedOnce }) {
		return
	}
	results := map[string]bool{
		"dns": !t.dns.confirmed(), "pod": !t.pod.confirmed(), "service": !t.service.confirmed(),
		"peer":           !slices.ContainsFunc(t.peers, func(p *peerState) bool { return p.small.confirmed() }),
		"peer_full_size": !slices.ContainsFunc(t.peers, func(p *peerState) bool { return p.small.confirmed() || p.full.confirmed() }),
	}
	t.mu.Lock()
	t.results = results
	t.mu.Unlock()
	if v := newVerdict(t.cfg.Node, problems); t.verdict == nil || v != *t.verdict {
		t.verdict = &v
		t.cfg.Report(v)
	}
}
