package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

const (
	forwardFile = "forward.json"
	forwardLog  = "forward.log"
	// dialTimeout limits one connection attempt. If the agent has exited, the dial is refused at
	// once.
	dialTimeout = time.Second
	// ackTimeout is how long data sent to a node may stay unacknowledged. A node that loses power
	// does not close its connections, so clients would otherwise hang.
	ackTimeout = time.Second
	// holdTimeout is how long the nodes may hold a connection to a published port, as during a trial.
	holdTimeout = 2 * time.Minute
)

// keepalive detects dead nodes on idle connections.
var keepalive = net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 1}

// setAckTimeout sets TCP_USER_TIMEOUT on a socket to ackTimeout.
func setAckTimeout(_, _ string, c syscall.RawConn) error {
	var err error
	cerr := c.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(ackTimeout.Milliseconds()))
	})
	return errors.Join(cerr, err)
}

// forwarder identifies the forwarder process. The process writes this record before it starts
// listening.
type forwarder struct {
	process
	Port int `json:"port"`
}

func (l *Lab) forwarder() (forwarder, bool) {
	var f forwarder
	text, err := os.ReadFile(filepath.Join(l.dir, forwardFile))
	if err != nil || json.Unmarshal(text, &f) != nil {
		return f, false
	}
	return f, f.alive()
}

// checkPort returns an error if a process other than the lab's forwarder listens on port.
func (l *Lab) checkPort(port int) error {
	if f, ok := l.forwarder(); ok && f.Port == port {
		return nil
	}
	ln, err := net.Listen("tcp4", loopback(port))
	if err != nil {
		return hintError("choose another port with --port", "port %d is not available: %v", port, err)
	}
	return ln.Close()
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// ensureForward starts the forwarder, unless it is already running on the right port. The forwarder
// exposes the API on the host's loopback interface.
func (l *Lab) ensureForward(ctx context.Context) error {
	if f, ok := l.forwarder(); ok {
		if f.Port == l.Port {
			return nil
		}
		if err := l.stopForward(ctx); err != nil {
			return err
		}
	}
	path := filepath.Join(l.dir, forwardLog)
	log, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open forwarder log: %w", err)
	}
	defer func() { _ = log.Close() }()
	cmd := exec.Command(l.exe, "lab", "forward", "--name", l.Name, "--port", strconv.Itoa(l.Port))
	cmd.Dir = "/"
	cmd.Env = childEnv()
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start forwarder: %w", err)
	}
	exited := make(chan struct{})
	go func() { // exits with the child or with this process
		_ = cmd.Wait() // the child logs why it exited
		close(exited)
	}()
	w := &launch{done: exited}
	up := poll(ctx, startTimeout, func() bool {
		f, ok := l.forwarder()
		return w.exited() || ok && f.Port == l.Port && isListening(l.Port)
	})
	if !up || w.exited() {
		return hintError("see "+path, "the forwarder did not start: %s", lastLine(path))
	}
	return nil
}

func isListening(port int) bool {
	c, err := net.DialTimeout("tcp4", loopback(port), dialTimeout)
	if err != nil {
		return false
	}
	_ = c.Close() // the connection was only a probe
	return true
}

func (l *Lab) stopForward(ctx context.Context) error {
	return killAll(ctx, func() ([]process, error) {
		if f, ok := l.forwarder(); ok {
			return []process{f.process}, nil
		}
		return nil, nil
	})
}

// Forward listens on the host's loopback interface until ctx is done and proxies each connection to
// an agent. It does not terminate TLS. It also runs the lab's egress proxy and publishes Service
// ports.
func Forward(ctx context.Context, name string, port int, logger *slog.Logger) error {
	l, err := Load(name)
	if err != nil {
		return err
	}
	self, ok := findProcess(os.Getpid())
	if !ok {
		return errors.New("cannot find this process in /proc")
	}
	text, err := json.Marshal(forwarder{process: self, Port: port})
	if err != nil {
		return err
	}
	if err := atomicfile.WriteUnsynced(filepath.Join(l.dir, forwardFile), text); err != nil {
		return err
	}
	ln, err := net.Listen("tcp4", loopback(port))
	if err != nil {
		return err
	}
	egressListener, err := listenEgress(l.egress())
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	group, ctx := errgroup.WithContext(ctx)
	e := &egressProxy{log: logger, slots: semaphore.NewWeighted(egressConns)}
	group.Go(func() error { return e.serve(ctx, egressListener) })
	p := &proxy{name: name, log: logger, health: newHealthChecker()}
	group.Go(func() error { return p.serve(ctx, ln) })
	group.Go(func() error { return (&publisher{name: name, log: logger}).run(ctx) })
	return group.Wait()
}

// serve proxies connections from ln until ctx is done.
func (p *proxy) serve(ctx context.Context, ln net.Listener) error {
	defer context.AfterFunc(ctx, func() { _ = ln.Close() })()
	var conns sync.WaitGroup
	defer conns.Wait()
	for {
		c, err := ln.Accept()
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return err
		case err != nil: // out of file descriptors, or the client already disconnected
			p.log.Warn("accept failed", "err", err)
			sleep(ctx, pollInterval)
			continue
		}
		conns.Go(func() { p.handle(ctx, c) })
	}
}

// proxy forwards TCP connections to the nodes of a lab.
type proxy struct {
	name string
	log  *slog.Logger

	target func(*node) string // address to dial on a node; nil means its agent

	health *healthChecker // used only if target is nil

	mu   sync.Mutex
	last string // the node that last accepted a connection
}

func (p *proxy) handle(ctx context.Context, client net.Conn) {
	defer func() { _ = client.Close() }()
	l, err := Load(p.name)
	if err != nil {
		p.log.Warn("cannot load lab", "err", err)
		return
	}
	agent, n, err := p.retryHeld(func() (net.Conn, *node, error) { return p.dial(ctx, l) })
	if err != nil {
		p.log.Warn("cannot connect to any node", "err", err)
		return
	}
	defer func() { _ = agent.Close() }()
	ctx, cancel := context.WithCancel(ctx)
	defer context.AfterFunc(ctx, func() { _ = client.Close(); _ = agent.Close() })()
	var monitors sync.WaitGroup
	if p.target == nil {
		monitors.Go(func() {
			p.health.monitor(ctx, l, n, agent, func() {
				p.log.Warn("closing connection", "node", n.Name, "err", errUnresponsive)
				cancel()
			})
		})
	}
	var copies sync.WaitGroup
	copies.Go(func() { pipe(agent, client) })
	copies.Go(func() { pipe(client, agent) })
	copies.Wait()
	cancel()
	monitors.Wait()
}

// retryHeld repeats a dial to a published port for as long as the nodes may be holding the connection.
func (p *proxy) retryHeld(dial func() (net.Conn, *node, error)) (net.Conn, *node, error) {
	start := time.Now()
	for {
		c, n, err := dial()
		cause, ok := errors.AsType[*net.OpError](err)
		held := p.target != nil && ok && cause.Timeout()
		if !held || time.Since(start) >= holdTimeout {
			return c, n, err
		}
	}
}

// pipe copies from one connection to the other and propagates EOF. On an error it closes both
// connections, so the copy in the opposite direction stops too.
func pipe(dst, src net.Conn) {
	_, err := io.Copy(dst, src)
	half, ok := dst.(interface{ CloseWrite() error })
	if err == nil && ok && half.CloseWrite() == nil {
		return
	}
	_ = dst.Close()
	_ = src.Close()
}

// dial connects to the first node that responds. It prefers nodes that can reach the most other
// nodes, and among those it prefers the node used last. If no agent is healthy, it dials the first
// unresponsive agent.
func (p *proxy) dial(ctx context.Context, l *Lab) (net.Conn, *node, error) {
	p.mu.Lock()
	last := p.last
	p.mu.Unlock()
	slices.SortStableFunc(l.Nodes, func(a, b *node) int {
		if d := l.reachable(b) - l.reachable(a); d != 0 {
			return d
		}
		switch last {
		case a.Name:
			return -1
		case b.Name:
			return 1
		}
		return 0
	})
	var errs []error
	var unresponsive *node
	for _, n := range l.Nodes {
		if n.Killed || l.held(n) || l.removed(n) {
			continue
		}
		if p.target == nil && !p.health.healthy(ctx, l, n) {
			errs = append(errs, fmt.Errorf("node %s: %w", n.Name, errUnresponsive))
			if unresponsive == nil {
				unresponsive = n
			}
			continue
		}
		c, err := p.dialNode(ctx, l, n)
		if err == nil {
			return c, n, nil
		}
		errs = append(errs, err)
	}
	if unresponsive != nil {
		c, err := p.dialNode(ctx, l, unresponsive)
		return c, unresponsive, err
	}
	return nil, nil, errors.Join(append(errs, errors.New("no agent is running in the lab"))...)
}

func (p *proxy) dialNode(ctx context.Context, l *Lab, n *node) (c net.Conn, err error) {
	err = inNamespace(l.namespace(n), func() error {
		d := net.Dialer{Timeout: dialTimeout, Control: setAckTimeout, KeepAliveConfig: keepalive} // dialing an IP address stays on this goroutine
		addr := netip.AddrPortFrom(n.addr(), apiPort).String()
		if p.target != nil {
			addr = p.target(n)
		}
		var err error
		c, err = d.DialContext(ctx, "tcp4", addr)
		return err
	})
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = n.Name
	return c, nil
}
