package relay

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/cgroupfs"
	"github.com/skein-dev/skein/runtime/helper"
	"github.com/skein-dev/skein/runtime/network"
)

const (
	socketName = "control.sock"
	// callTimeout is how long a relay may take to answer before it counts as hung.
	callTimeout = 10 * time.Second
	oomScore    = -500 // as the router's
)

// A client is a connection to a relay.
type client struct {
	conn      *net.UnixConn
	responses chan response
	ended     chan struct{} // closed when the connection ends
}

// withSocketPath calls use with a path of the control socket in dir. The directory's own path may be too
// long for a socket address.
func withSocketPath(dir string, use func(*net.UnixAddr) error) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return use(&net.UnixAddr{Net: "unix", Name: fmt.Sprintf("/proc/self/fd/%d/%s", d.Fd(), socketName)})
}

// connect returns a client of the relay that uses dir, or nil if none is running.
func connect(dir string) (*client, error) {
	c := &client{responses: make(chan response, 1), ended: make(chan struct{})}
	err := withSocketPath(dir, func(addr *net.UnixAddr) (err error) {
		c.conn, err = net.DialUnix(addr.Net, nil, addr)
		return err
	})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("connect to the relay: %w", err)
	}

	go c.read()
	return c, nil
}

func (c *client) read() {
	defer close(c.ended)
	defer close(c.responses)
	for decoder := json.NewDecoder(c.conn); ; {
		var resp response
		if decoder.Decode(&resp) != nil {
			return
		}
		c.responses <- resp
	}
}

var errExited = errors.New("the relay has exited")

// call sends a request. It kills a relay that does not answer, because that still has its ports.
func (c *client) call(req request) (response, error) {
	deadline := time.Now().Add(callTimeout)
	err := errors.Join(c.conn.SetWriteDeadline(deadline), json.NewEncoder(c.conn).Encode(req))
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		return response{}, errExited
	}

	select {
	case resp, ok := <-c.responses:
		if !ok {
			return response{}, errExited
		}
		return resp, nil
	case <-time.After(time.Until(deadline)):
		return response{}, errors.Join(errors.New("the relay does not answer"), c.kill())
	}
}

func (c *client) kill() error {
	raw, err := c.conn.SyscallConn()
	if err != nil {
		return err
	}

	var peer *unix.Ucred
	var peerErr error
	err = raw.Control(func(fd uintptr) { peer, peerErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err := errors.Join(err, peerErr); err != nil {
		return err
	}
	if peer.Uid != network.RelayUser() || peer.Pid <= 0 {
		return nil // it has not started yet, so it has no ports
	}
	return unix.Kill(int(peer.Pid), unix.SIGKILL)
}

func (c *client) close() { _ = c.conn.Close() } // nothing is buffered

// spawn starts a relay without ports, and connects to it. It replaces the control socket of its predecessor.
func (s *Supervisor) spawn(build string) (*client, error) {
	control, err := s.listen()
	if err != nil {
		return nil, err
	}
	defer control.Close()

	user := network.RelayUser()
	cmd := &exec.Cmd{
		Path: s.Program, Args: []string{"skeind", Command, build}, Dir: "/",
		Env:        []string{}, // the agent's environment may contain a join token
		Stderr:     os.Stderr,
		ExtraFiles: []*os.File{control},
		SysProcAttr: &syscall.SysProcAttr{
			Setsid:      true,
			Credential:  &syscall.Credential{Uid: user, Gid: user},
			AmbientCaps: []uintptr{unix.CAP_NET_BIND_SERVICE, unix.CAP_NET_RAW}, // the latter for IP_TRANSPARENT
		},
	}
	if err := helper.Start(cmd); err != nil {
		return nil, err
	}
	go func() { _ = cmd.Wait() }() // if the agent exits first, the shim reaps the relay

	pid := cmd.Process.Pid
	if err := cgroupfs.Move(pid, s.Cgroup); err != nil {
		s.Logger.Warn("cannot move the relay to its cgroup", "err", err)
	}
	if err := os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(strconv.Itoa(oomScore)), 0); err != nil {
		s.Logger.Debug("cannot set the relay's OOM score", "err", err)
	}
	return connect(s.Dir) // control is still open, so the result is not nil
}

// listen creates the control socket.
func (s *Supervisor) listen() (control *os.File, _ error) {
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return nil, err
	}

	err := withSocketPath(s.Dir, func(addr *net.UnixAddr) error {
		if err := os.Remove(addr.Name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		listener, err := net.ListenUnix(addr.Net, addr)
		if err != nil {
			return err
		}
		defer listener.Close()

		listener.SetUnlinkOnClose(false)
		control, err = listener.File()
		return err
	})
	return control, err
}
