package gossip

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
)

const (
	probeWindow = 250 * time.Millisecond
	probeLate   = 75 * time.Millisecond // overrunning a window by more means that this process was paused
	probeTries  = 3                     // maximum number of windows, if this process was paused
	probePings  = 5                     // pings per window; a briefly paused host answers the last ones
)

// Outcome is the finding of a probe.
type Outcome int

// Probe outcomes.
const (
	// Unknown means that the probe could not be sent or was canceled, so the node's state is not
	// known.
	Unknown Outcome = iota
	// Alive means that the node's agent responded.
	Alive
	// AgentGone means that the node's host responded, but its agent is not running or not
	// responding.
	AgentGone
	// Silent means that there was no response.
	Silent
)

// String returns the name of the outcome.
func (o Outcome) String() string {
	switch o {
	case Alive:
		return "alive"
	case AgentGone:
		return "agent gone"
	case Silent:
		return "silent"
	default:
		return "unknown"
	}
}

// Result is the result of a probe. Incarnation is that of the responding agent, or 0 if none
// responded.
type Result struct {
	Outcome     Outcome
	Incarnation uint64
	seq         uint64
}

// Probe pings a node from new connected UDP sockets, because only connected sockets report ICMP
// port unreachable errors. It returns as soon as the agent responds or the kernel refuses the
// agent's port. It takes at most 250 ms, or three times that if this process is paused in the
// meantime.
func (g *Gossip) Probe(ctx context.Context, name string, addr netip.AddrPort) Result {
	return g.prober.probe(ctx, name, addr, probeWindow)
}

type prober struct {
	sealer   *sealer
	dial     func(ctx context.Context, addr netip.AddrPort) (net.Conn, error)
	probeTCP func(ctx context.Context, addr netip.AddrPort) bool // nil to rely on UDP alone
	known    func(name string) bool
}

func (p *prober) probe(ctx context.Context, name string, addr netip.AddrPort, window time.Duration) Result {
	conn, err := p.dial(ctx, addr)
	if err != nil {
		return Result{Outcome: dialOutcome(err)}
	}
	defer func() { _ = conn.Close() }()
	// Also check whether the host is up, by sending to a closed port. The host's kernel refuses
	// those datagrams even if the agent is stopped or starved of CPU. Ports above the usual
	// ephemeral range are normally closed.
	if closed, err := p.dial(ctx, netip.AddrPortFrom(addr.Addr(), closedPort(addr.Port()))); err == nil {
		defer func() { _ = closed.Close() }()
		conn = &hostProbeConn{Conn: conn, closed: closed}
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Now()) })
	defer stop()
	challenge := rand.Uint64() // random enough, because the pong is encrypted
	hostUp := false
	for range probeTries {
		start := time.Now()
		end := start.Add(window)
		var answers []<-chan bool
		for i := range probePings {
			if i%2 == 1 { // no response yet; dial anew, because TCP would retransmit too late
				answers = append(answers, p.startTCPProbe(ctx, addr, end))
			}
			if r := p.ping(ctx, conn, name, challenge, start.Add(window*time.Duration(i+1)/probePings)); r.Outcome != Silent {
				return r
			}
		}
		for _, answer := range answers {
			hostUp = <-answer || hostUp
		}
		if time.Since(start) < window+probeLate {
			break
		}
	}
	if c, ok := conn.(*hostProbeConn); ok && c.hostResponded() || hostUp {
		return Result{Outcome: AgentGone}
	}
	return Result{Outcome: Silent}
}

// startTCPProbe checks over TCP, until the given time, whether the host is up. UDP alone is not
// enough: a kernel limits ICMP errors to a small burst and then one per second, and the observers'
// heartbeats use up that allowance. Refusals of TCP connections are not rate-limited.
func (p *prober) startTCPProbe(ctx context.Context, addr netip.AddrPort, until time.Time) <-chan bool {
	answer := make(chan bool, 1)
	if p.probeTCP == nil {
		answer <- false
		return answer
	}
	go func() {
		ctx, cancel := context.WithDeadline(ctx, until)
		defer cancel()
		answer <- p.probeTCP(ctx, addr)
	}()
	return answer
}

// ping sends one ping and waits for the pong until the given time.
func (p *prober) ping(ctx context.Context, conn net.Conn, name string, challenge uint64, until time.Time) Result {
	_ = conn.SetReadDeadline(until)
	if ctx.Err() != nil {
		return Result{} // SetReadDeadline may have overwritten the deadline set on cancellation
	}
	var plain [32]byte
	out := p.sealer.encrypt(nil, appendPing(plain[:0], ping{challenge: challenge, target: hashString(name)}))
	if _, err := conn.Write(out); errors.Is(err, syscall.ECONNREFUSED) {
		return Result{Outcome: AgentGone}
	}
	in := make([]byte, maxDatagram)
	for failures := 0; ; {
		n, err := conn.Read(in)
		switch {
		case ctx.Err() != nil:
			return Result{}
		case errors.Is(err, syscall.ECONNREFUSED):
			return Result{Outcome: AgentGone}
		case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, net.ErrClosed):
			return Result{Outcome: Silent}
		case err != nil: // host unreachable, from a router or the local kernel, is inconclusive
			failures++
			if failures > 16 {
				return Result{Outcome: Silent}
			}
			continue
		}
		h, body, err := p.sealer.decrypt(in[:n], nil, p.known)
		if err != nil || string(h.name) != name || body[0] != kindPong {
			continue
		}
		if m, err := parsePong(body[1:]); err == nil && m.challenge == challenge {
			return Result{Outcome: Alive, Incarnation: h.incarnation, seq: h.seq}
		}
	}
}

// dialOutcome maps a dial error to an outcome. A missing route is a local problem, so its outcome
// is Unknown.
func dialOutcome(err error) Outcome {
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return AgentGone
	case errors.Is(err, syscall.EHOSTUNREACH):
		return Silent
	default:
		return Unknown
	}
}

func closedPort(exclude uint16) uint16 {
	const low, high = 61000, 65535
	for {
		if port := uint16(low + rand.IntN(high-low)); port != exclude {
			return port
		}
	}
}

// hostProbeConn detects whether the host is up. With every write it also sends a byte to a closed
// port, until the host refuses one of those bytes.
type hostProbeConn struct {
	net.Conn
	closed  net.Conn
	refused bool
}

func (c *hostProbeConn) Write(b []byte) (int, error) {
	c.probeClosedPort()
	return c.Conn.Write(b)
}

// probeClosedPort sends a byte to the closed port. The kernel reports a refusal as the error of the
// next write. After the first refusal probeClosedPort sends nothing more, because kernels
// rate-limit refusals.
func (c *hostProbeConn) probeClosedPort() {
	if c.refused {
		return
	}
	if _, err := c.closed.Write([]byte{magic}); errors.Is(err, syscall.ECONNREFUSED) {
		c.refused = true
	}
}

func (c *hostProbeConn) hostResponded() bool {
	c.probeClosedPort()
	return c.refused
}
