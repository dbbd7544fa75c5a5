package mirror

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/shim"
)

const (
	cgroupName = "mirror"

	// startTimeout is how long a new process may take to open its socket.
	startTimeout = 30 * time.Second
	startPoll    = 5 * time.Millisecond

	// Failures to connect are retried with a backoff between these limits.
	minConnectBackoff = 100 * time.Millisecond
	maxConnectBackoff = 5 * time.Second
	// reconnectDelay follows each connection, because an exiting process may still accept new ones.
	reconnectDelay = 10 * time.Millisecond

	// maxSilentConnections is how many connections in a row may exceed silenceTimeout before the
	// process is killed. One timeout may be due to a paused agent.
	maxSilentConnections = 2
)

// keepProcess connects to the mirror process, and starts one whenever it is needed.
func (s *Supervisor) keepProcess(ctx context.Context) {
	var (
		silent  int // timeouts since the last event
		backoff time.Duration
		lastErr string
	)
	for ctx.Err() == nil {
		conn, err := s.connect(ctx)
		if err != nil {
			if err.Error() != lastErr && ctx.Err() == nil {
				s.log.Warn("cannot reach the mirror process", "err", err)
			}
			lastErr = err.Error()
			backoff = min(2*backoff+minConnectBackoff, maxConnectBackoff)
			sleep(ctx, backoff)
			continue
		}
		backoff = 0
		lastErr = ""

		heard, err := s.serve(ctx, conn)
		if heard {
			silent = 0
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			silent++
			if silent >= maxSilentConnections {
				killErr := kill(conn)
				s.log.Warn("killing the mirror process, which does not respond", "err", killErr)
			}
		}

		_ = conn.Close()

		// A request from before this connection would start a process that may have no work. If one
		// is still needed, the next sync requests it again.
		select {
		case <-s.needed.C():
		default:
		}
		sleep(ctx, reconnectDelay)
	}
}

// connect connects to the mirror process. If there is none, connect waits until one is needed and
// starts it.
func (s *Supervisor) connect(ctx context.Context) (*net.UnixConn, error) {
	conn, err := s.dial("unix", process.ControlSocket)

	// After any other error, the process may be serving volumes, which must stay mounted.
	noProcess := errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED)
	if !noProcess {
		return conn, err
	}

	// A new process would do this too, but it may never start.
	process.EndLeases(shim.Dir(s.cfg.ShimDir), s.log)
	s.setProcessVersion(s.cfg.Version) // that of the next process
	s.setCopies(map[string]mirrorstate.Status{})

	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-s.needed.C():
	}
	return s.spawn(ctx)
}

// spawn starts a mirror process and connects to it.
func (s *Supervisor) spawn(ctx context.Context) (*net.UnixConn, error) {
	if err := os.MkdirAll(s.cfg.RunDir, 0o700); err != nil {
		return nil, err
	}

	cmd := &exec.Cmd{
		Path: s.cfg.Program,
		Args: []string{
			"skeind", process.Command,
			"--images", s.cfg.Images,
			"--shim", s.cfg.ShimDir,
			"--cgroup", s.cgroup(cgroupName),
		},
		Dir:         s.cfg.RunDir,
		Env:         []string{}, // the agent's environment may contain a join token
		Stderr:      os.Stderr,
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }() // if the agent exits first, the shim reaps the process

	timeout := time.After(startTimeout)
	for {
		if conn, err := s.dial("unix", process.ControlSocket); err == nil {
			return conn, nil
		}

		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case err := <-exited:
			if err == nil {
				return nil, errors.New("the process exited before it opened its socket")
			}
			return nil, fmt.Errorf("the process exited: %w", err)
		case <-timeout:
			killErr := cmd.Process.Kill()
			return nil, errors.Join(errors.New("the process did not open its socket"), killErr)
		case <-time.After(startPoll):
		}
	}
}

// cgroup returns the cgroup with a name, or "" if processes get none of their own.
func (s *Supervisor) cgroup(name string) string {
	if s.cfg.CgroupParent == "" {
		return ""
	}
	return filepath.Join(s.cfg.CgroupParent, name)
}

// kill kills the process at the other end of a connection.
func kill(conn *net.UnixConn) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}

	var peer *unix.Ucred
	var peerErr error
	controlErr := raw.Control(func(fd uintptr) {
		peer, peerErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	if err := errors.Join(controlErr, peerErr); err != nil {
		return err
	}

	if peer.Pid <= 1 {
		return errors.New("the mirror process is in another PID namespace")
	}
	return unix.Kill(int(peer.Pid), unix.SIGKILL)
}
