package process

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/helper"
	"github.com/skein-dev/skein/runtime/router"
)

// Command is the first argument of a router process. A program that is started with it must call
// [Main].
const Command = "router"

const (
	controlFD = 3 // the connection to the supervisor that started the process

	// flushTimeout limits each of the final writes before the process exits.
	flushTimeout = time.Second
)

// stopTimeout is how long connections may stay open after SIGTERM. Tests shorten it.
var stopTimeout = 5 * time.Second

// Main runs a router process and returns its exit code. A Supervisor starts the process as root, in
// the router's directory. The process drops its privileges before it reads any input.
func Main(args []string) int {
	flags := flag.NewFlagSet(Command, flag.ContinueOnError)
	build := flags.String("build", "", "identity of this binary")
	cgroup := flags.String("cgroup", "", "cgroup to join")
	if err := flags.Parse(args); err != nil || *build == "" {
		fmt.Fprintln(os.Stderr, "skeind: the agent starts the router when an Ingress exists; it cannot be run by hand")
		return 2
	}
	if err := run(*build, *cgroup); err != nil {
		fmt.Fprintln(os.Stderr, "cannot start the router:", err)
		return 1
	}
	return 0
}

// A service is the router's side of the control protocol.
type service struct {
	server *router.Server
	log    *slog.Logger
	drain  chan struct{} // closed when draining starts

	mu        sync.Mutex
	state     hello // Listeners is not set here
	listeners map[Listener]*net.TCPListener

	// HTTP requests take eventMu to add to waiting, so it must never be held while blocking.
	eventMu sync.Mutex
	waiting map[string]bool
	peer    *peer // the most recent supervisor
	events  notify.Signal
}

// A peer is a connection from a supervisor.
type peer struct {
	mu   sync.Mutex // serializes writes
	conn *net.UnixConn
}

func (p *peer) send(f frame) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return writeFrame(p.conn, f)
}

func run(build, cgroup string) error {
	first, err := unixConn(controlFD)
	if err != nil {
		return fmt.Errorf("open the connection to the agent: %w", err)
	}
	if err := helper.CloseInherited(); err != nil {
		return err
	}
	routerLog, err := openLog(".", RouterLog)
	if err != nil {
		return err
	}
	defer routerLog.close(flushTimeout)
	accessLog, err := openLog(".", AccessLog)
	if err != nil {
		return err
	}
	defer accessLog.close(flushTimeout)
	log := slog.New(slog.NewTextHandler(routerLog, nil)).With("pid", os.Getpid())
	go routerLog.run(log)
	go accessLog.run(log)

	// A restarted agent connects to this socket, and gets this process's PID from the socket's
	// credentials.
	name := strconv.Itoa(os.Getpid()) + socketSuffix
	_ = os.Remove(name) // left by an earlier process with this PID
	control, err := net.ListenUnix("unix", &net.UnixAddr{Name: name})
	if err != nil {
		return err
	}
	tune(cgroup, log)
	roots := openRoots()
	if err := confine(); err != nil {
		return err
	}

	s := &service{
		log: log, drain: make(chan struct{}), state: hello{Build: build, Started: time.Now()},
		waiting: map[string]bool{}, events: notify.New(), peer: &peer{conn: first},
	}
	s.server = router.New(router.Config{Logger: log, AccessLog: accessLog, OnWait: s.onWait, MaxConnections: connectionLimit(), RootCAs: roots})
	terminated, stop := signal.NotifyContext(context.Background(), unix.SIGTERM, unix.SIGINT)
	defer stop()
	signal.Ignore(unix.SIGHUP)
	log.Info("router started")
	go s.serve(s.peer)
	go s.accept(control)
	go s.sendEvents()
	go debug.FreeOSMemory() // release the garbage from initializing the agent's packages
	s.awaitDrain(terminated)
	return nil
}

// unixConn converts a descriptor to a connection, and closes the descriptor.
func unixConn(fd int) (*net.UnixConn, error) {
	f := os.NewFile(uintptr(fd), "control")
	defer f.Close()
	conn, err := net.FileConn(f)
	if err != nil {
		return nil, err
	}
	if c, ok := conn.(*net.UnixConn); ok {
		return c, nil
	}
	conn.Close()
	return nil, errors.New("not a Unix socket")
}

// awaitDrain returns when the router has drained, or stopTimeout after terminated is done.
func (s *service) awaitDrain(terminated context.Context) {
	select {
	case <-s.drain:
	case <-terminated.Done():
		s.mu.Lock()
		s.startDrain()
		s.mu.Unlock()
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	context.AfterFunc(terminated, func() { time.AfterFunc(stopTimeout, cancel) })
	go s.currentPeer().send(encode(response{Event: true, Draining: true})) //nolint:errcheck // the agent may be gone
	s.log.Info("router is draining", "connections", s.server.Stats().Connections)
	err := s.server.Drain(ctx)
	stats := s.server.Stats()
	if err != nil {
		s.log.Warn("router stopped with open connections", "connections", stats.Connections, "err", err)
	} else {
		s.log.Info("router stopped")
	}
	p := s.currentPeer()
	_ = p.conn.SetWriteDeadline(time.Now().Add(flushTimeout)) // the agent may be gone
	_ = p.send(encode(response{Event: true, Stats: &stats}))
}

// startDrain closes the listeners, and lets the process exit. The caller holds s.mu.
func (s *service) startDrain() {
	if s.state.Draining {
		return
	}
	s.state.Draining = true
	for _, l := range s.listeners {
		_ = l.Close()
	}
	s.listeners = nil
	close(s.drain)
}

func (s *service) accept(control *net.UnixListener) {
	for {
		conn, err := control.AcceptUnix()
		if err != nil {
			s.log.Warn("cannot accept a connection from the agent", "err", err)
			time.Sleep(time.Second)
			continue
		}
		p := &peer{conn: conn}
		s.eventMu.Lock()
		s.peer = p
		s.eventMu.Unlock()
		go s.serve(p)
	}
}

func (s *service) currentPeer() *peer {
	s.eventMu.Lock()
	defer s.eventMu.Unlock()
	return s.peer
}

// serve answers a supervisor's requests until it disconnects.
func (s *service) serve(p *peer) {
	defer func() { _ = p.conn.Close() }()
	for {
		var req request
		fds, err := readFrame(p.conn, &req)
		var reply frame
		if errors.Is(err, errInvalid) { // another release sent it; a disconnect would get this router killed
			reply = encode(response{Error: err.Error()})
		} else if err != nil {
			break
		} else {
			reply = s.handle(&req, fds)
		}
		err = p.send(reply)
		closeAll(reply.fds)
		if err != nil {
			break
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.listeners) == 0 { // the agent exited before it had finished starting this router
		s.startDrain()
	}
}

// handle executes a request and closes fds. The caller must close the descriptors of the result.
func (s *service) handle(req *request, fds []int) frame {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer closeAll(fds)
	var resp response
	var sockets []int
	var err error
	switch {
	case req.Op == opPing:
	case req.Op == opHello:
		resp.Hello, sockets, err = s.hello()
	case req.Op == opApply && req.Update != nil:
		s.state.Config = merge(s.state.Config, req.Update)
		err = s.server.Apply(req.Update)
	case req.Op == opListen && len(fds) == len(req.Listeners):
		err = s.listen(req.Listeners, fds)
	case req.Op == opDrain:
		s.startDrain()
	case req.Op == opStats:
		resp.Stats = new(s.server.Stats())
	case req.Op == opLedger:
		s.state.Ledger = req.Ledger
	default:
		err = fmt.Errorf("unsupported request %q", req.Op)
	}
	if err != nil {
		resp.Error = err.Error()
	}
	return encode(resp, sockets...)
}

// hello returns the router's state and duplicates of its listening sockets.
func (s *service) hello() (*hello, []int, error) {
	h := s.state
	var fds []int
	for key, l := range s.listeners {
		raw, err := l.SyscallConn()
		if err != nil {
			return nil, fds, err
		}
		var dup int
		var dupErr error
		err = raw.Control(func(fd uintptr) { dup, dupErr = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) })
		if err := errors.Join(err, dupErr); err != nil {
			return nil, fds, err
		}
		h.Listeners = append(h.Listeners, key)
		fds = append(fds, dup)
	}
	return &h, fds, nil
}

// listen serves the given sockets, and closes all other listeners. Their connections stay open.
func (s *service) listen(keys []Listener, fds []int) error {
	if s.state.Draining {
		return errors.New("the router is stopping")
	}
	for key, l := range s.listeners {
		if !slices.Contains(keys, key) {
			_ = l.Close()
			delete(s.listeners, key)
		}
	}
	for i, key := range keys {
		if s.listeners[key] != nil {
			continue
		}
		l, err := tcpListener(fds[i])
		if err != nil {
			return fmt.Errorf("listen on %s: %w", key.Addr, err)
		}
		if s.listeners == nil {
			s.listeners = map[Listener]*net.TCPListener{}
		}
		s.listeners[key] = l
		s.log.Info("listening", "addr", key.Addr, "tls", key.TLS)
		go s.serveListener(key, l)
	}
	return nil
}

// tcpListener returns a listener for a duplicate of fd.
func tcpListener(fd int) (*net.TCPListener, error) {
	dup, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(dup), "listener")
	defer f.Close()
	l, err := net.FileListener(f)
	if err != nil {
		return nil, err
	}
	if tcp, ok := l.(*net.TCPListener); ok {
		return tcp, nil
	}
	l.Close()
	return nil, errors.New("not a TCP socket")
}

// serveListener serves l until it is closed. If serving fails, the router drains, and the
// supervisor replaces it.
func (s *service) serveListener(key Listener, l *net.TCPListener) {
	serve := s.server.Serve
	if key.TLS {
		serve = s.server.ServeTLS
	}
	err := serve(l, key.Scope)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listeners[key] == l {
		s.log.Error("cannot accept connections", "addr", key.Addr, "err", err)
		s.startDrain()
	}
}

func (s *service) onWait(backend string) {
	s.eventMu.Lock()
	defer s.eventMu.Unlock()
	s.waiting[backend] = true
	s.events.Notify()
}

// sendEvents reports waiting requests to the supervisor. An event that is lost because the agent
// exited is not resent, since the next agent finds the waiting requests in the Stats.
func (s *service) sendEvents() {
	for range s.events.C() {
		s.eventMu.Lock()
		p := s.peer
		backends := slices.Collect(maps.Keys(s.waiting))
		clear(s.waiting)
		s.eventMu.Unlock()
		_ = p.send(encode(response{Event: true, Waiting: backends}))
	}
}
