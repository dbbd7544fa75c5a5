package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/mirrorstate"
	"github.com/skein-dev/skein/runtime/shim"
)

const (
	// silenceTimeout is how long the mirror process may send nothing. If that happens on two
	// connections in a row, the process is killed. One timeout may be due to a paused agent.
	silenceTimeout = 3 * process.Heartbeat
	startTimeout   = 30 * time.Second
	proposeTimeout = time.Second
	cgroupName     = "mirror"
)

var errNoProcess = errors.New("the node's mirror process is not running")

// A client is a connection to the mirror process.
type client struct {
	conn       *net.UnixConn
	configured atomic.Bool // it has been sent the Desired state
	writing    sync.Mutex

	mu     sync.Mutex
	calls  map[uint64]chan error // nil once the connection has ended
	lastID uint64
}

func (c *client) send(req process.Request) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	_ = c.conn.SetWriteDeadline(time.Now().Add(silenceTimeout)) // if this fails, so does the write
	err := json.NewEncoder(c.conn).Encode(req)
	if err != nil {
		_ = c.conn.Close()
	}
	return err
}

// call sends a request to the mirror process and waits for the answer.
func (s *Supervisor) call(ctx context.Context, req process.Request) error {
	s.mu.Lock()
	c := s.client
	s.mu.Unlock()
	if c == nil {
		return errNoProcess
	}
	answer := make(chan error, 1)
	c.mu.Lock()
	if c.calls == nil {
		c.mu.Unlock()
		return errNoProcess
	}
	c.lastID++
	req.ID = c.lastID
	c.calls[c.lastID] = answer
	c.mu.Unlock()
	if err := c.send(req); err != nil {
		return errNoProcess
	}
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// keepProcess connects to the mirror process, and starts one whenever it is needed.
func (s *Supervisor) keepProcess(ctx context.Context) {
	silent := 0
	var backoff time.Duration
	lastErr := ""
	failed := func(err error) {
		if err.Error() != lastErr && ctx.Err() == nil {
			s.log.Warn("cannot reach the mirror process", "err", err)
		}
		lastErr = err.Error()
		backoff = min(2*backoff+100*time.Millisecond, 5*time.Second)
		sleep(ctx, backoff)
	}
	for ctx.Err() == nil {
		conn, err := s.dial("unix", process.ControlSocket)
		// After any other error, the process may be serving volumes, which must stay mounted.
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED) {
			// A new process would do this too, but it may never start.
			process.EndLeases(shim.Dir(s.cfg.ShimDir), s.log)
			s.setCopies(map[string]mirrorstate.Status{})
			select {
			case <-ctx.Done():
				return
			case <-s.needed.C():
			}
			conn, err = s.spawn(ctx)
		}
		if err != nil {
			failed(err)
			continue
		}
		heard, err := s.serve(ctx, conn)
		backoff = 0
		lastErr = ""
		if heard {
			silent = 0
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			silent++
			if silent >= 2 {
				s.log.Warn("killing the mirror process, which does not respond", "err", kill(conn))
			}
		}
		_ = conn.Close()
		sleep(ctx, 10*time.Millisecond) // an exiting process may still accept connections
	}
}

// dial connects to a socket of the mirror process.
func (s *Supervisor) dial(network, name string) (*net.UnixConn, error) {
	dir, err := os.Open(s.cfg.RunDir)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	// The directory's own path may be too long for a socket address.
	return net.DialUnix(network, nil, &net.UnixAddr{Name: fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), name)})
}

// kill kills the process at the other end of a connection.
func kill(conn *net.UnixConn) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var peer *unix.Ucred
	if cerr := raw.Control(func(fd uintptr) { peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) }); cerr != nil || err != nil {
		return errors.Join(cerr, err)
	}
	if peer.Pid <= 1 {
		return errors.New("the mirror process is in another PID namespace")
	}
	return unix.Kill(int(peer.Pid), unix.SIGKILL)
}

func (s *Supervisor) cgroup() string {
	if s.cfg.CgroupParent == "" {
		return ""
	}
	return filepath.Join(s.cfg.CgroupParent, cgroupName)
}

// spawn starts a mirror process and connects to it.
func (s *Supervisor) spawn(ctx context.Context) (*net.UnixConn, error) {
	if err := os.MkdirAll(s.cfg.RunDir, 0o700); err != nil {
		return nil, err
	}
	cmd := &exec.Cmd{
		Path: s.cfg.Program, Args: []string{"skeind", process.Command, "--images", s.cfg.Images, "--shim", s.cfg.ShimDir, "--cgroup", s.cgroup()},
		Dir: s.cfg.RunDir, Env: []string{}, // the agent's environment may contain a join token
		Stderr: os.Stderr, SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }() // if the agent exits first, the shim reaps the process
	for timeout := time.After(startTimeout); ; {
		if conn, err := s.dial("unix", process.ControlSocket); err == nil {
			return conn, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case err := <-exited:
			return nil, fmt.Errorf("the process exited: %w", err)
		case <-timeout:
			return nil, errors.Join(errors.New("the process did not open its socket"), cmd.Process.Kill())
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// serve handles the events of the mirror process until the connection ends. It reports whether there
// were any.
func (s *Supervisor) serve(ctx context.Context, conn *net.UnixConn) (heard bool, err error) {
	c := &client{conn: conn, calls: map[uint64]chan error{}}
	var proposals sync.WaitGroup
	defer proposals.Wait()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	defer func() {
		s.mu.Lock()
		s.client = nil
		s.mu.Unlock()
		s.setCopies(nil)
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, answer := range c.calls {
			answer <- errNoProcess
		}
		c.calls = nil
	}()
	for decoder := json.NewDecoder(conn); ; heard = true {
		_ = conn.SetReadDeadline(time.Now().Add(silenceTimeout)) // if this fails, so does the read
		var e process.Event
		if err := decoder.Decode(&e); err != nil {
			return heard, err
		}
		switch {
		case e.Copies != nil:
			s.mu.Lock()
			first := s.client == nil
			s.client = c
			s.mu.Unlock()
			s.setCopies(e.Copies)
			if first {
				s.wake.Notify()
			}
		case e.Proposal != nil:
			proposals.Go(func() { _ = c.send(process.Request{Decision: s.propose(ctx, *e.Proposal)}) }) // the process tries again
		case e.ID != 0:
			c.answer(e)
		}
	}
}

func (c *client) answer(e process.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	answer := c.calls[e.ID]
	delete(c.calls, e.ID)
	if answer == nil {
		return
	}
	if e.Error != "" {
		answer <- errors.New(e.Error)
	} else {
		answer <- nil
	}
}

// propose relays a proposal. Flushes are waiting for it, so it must not depend on a volume or a disk.
func (s *Supervisor) propose(ctx context.Context, p process.Proposal) *process.Decision {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	name, leader := s.cfg.Leader()
	if name == "" {
		return &process.Decision{ID: p.ID, Error: "there is no leader"}
	}
	go func() { // do not wait for a leader that has been replaced
		for sleep(ctx, 20*time.Millisecond) {
			if current, _ := s.cfg.Leader(); current != name {
				cancel()
			}
		}
	}()
	res, err := leader.ProposeMirror(ctx, storage.MirrorProposalMessage(p.Volume, p.Change))
	if err != nil {
		return &process.Decision{ID: p.ID, Error: err.Error()}
	}
	return &process.Decision{ID: p.ID, Record: storage.MirrorRecordOf(res.GetRecord())}
}

// HandOff implements identity.HandOff.
func (s *Supervisor) HandOff(conn net.Conn, received []byte) error {
	socket, ok := conn.(syscall.Conn)
	if !ok || len(received) > process.MaxReceived {
		return errors.New("the connection cannot be passed to the mirror process")
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	to, err := s.dial("unixgram", process.HandOffSocket)
	if err != nil {
		return errNoProcess
	}
	defer func() { _ = to.Close() }()
	_ = to.SetWriteDeadline(time.Now().Add(time.Second)) // if this fails, so does the write
	toRaw, err := to.SyscallConn()
	if err != nil {
		return err
	}
	var sendErr error
	cerr := raw.Control(func(fd uintptr) {
		err = toRaw.Write(func(to uintptr) bool {
			sendErr = unix.Sendmsg(int(to), received, unix.UnixRights(int(fd)), nil, 0)
			return !errors.Is(sendErr, unix.EAGAIN)
		})
	})
	return errors.Join(cerr, err, sendErr)
}

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
