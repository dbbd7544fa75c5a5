package lab

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Health checks of agents. A successful dial proves nothing: the kernel still accepts connections
// for an agent that is paused, for example by a debugger or by memory pressure.
const (
	healthTimeout  = 2 * time.Second
	healthCacheTTL = 50 * time.Millisecond // lets concurrent connections share one check
	healthInterval = time.Second           // while connections are open
)

var errUnresponsive = errors.New("agent is not responding")

// healthChecker checks whether agents respond, and briefly caches the results.
type healthChecker struct {
	timeout, interval time.Duration // healthTimeout and healthInterval, except in tests

	mu    sync.Mutex
	nodes map[string]*healthResult
}

func newHealthChecker() *healthChecker {
	return &healthChecker{timeout: healthTimeout, interval: healthInterval, nodes: map[string]*healthResult{}}
}

type healthResult struct {
	mu        sync.Mutex // held during a check, so that concurrent callers share its result
	checkedAt time.Time
	healthy   bool
}

// healthy reports whether the agent of n responds.
func (h *healthChecker) healthy(ctx context.Context, l *Lab, n *node) bool {
	h.mu.Lock()
	p := h.nodes[n.Name]
	if p == nil {
		p = &healthResult{}
		h.nodes[n.Name] = p
	}
	h.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.checkedAt) < healthCacheTTL {
		return p.healthy
	}
	check, cancel := context.WithTimeout(ctx, h.timeout)
	defer cancel()
	healthy := l.responds(check, n)
	if ctx.Err() == nil { // a canceled check says nothing about the agent
		p.healthy = healthy
		p.checkedAt = time.Now()
	}
	return healthy
}

// monitor calls onFailure when the agent of n fails two consecutive checks. It returns after that,
// or when ctx is done.
//
// On an overloaded host, checks time out although the agent is running. A check therefore also
// passes if the agent has sent data on conn since the previous check. conn may be nil.
func (h *healthChecker) monitor(ctx context.Context, l *Lab, n *node, conn net.Conn, onFailure func()) {
	received := bytesReceived(conn)
	for missed := 0; missed < 2; {
		if !sleep(ctx, h.interval) {
			return
		}
		healthy := h.healthy(ctx, l, n)
		before := received
		received = bytesReceived(conn)
		missed++
		if healthy || received > before {
			missed = 0
		}
	}
	if ctx.Err() == nil {
		onFailure()
	}
}

// bytesReceived returns how many bytes the kernel has received on conn, including those that have
// not been read yet. It returns 0 unless conn is an open TCP connection.
func bytesReceived(conn net.Conn) (n uint64) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return 0
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) { // fails only if conn is closed
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			n = info.Bytes_received
		}
	})
	return n
}
