package main

import (
	"errors"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

// The shim holds the master side of a container's terminal. It reads the container's output from
// the master, and the terminal hangs up when the master is closed. The shim listens on a socket in
// the log directory. The first client is the container runtime, which sends the master to the shim.
// Later clients are agents that need to write input or set the window size, and they receive the
// master from the shim. Only descriptors are exchanged over the socket.

// openInput opens a container's stdin FIFO and its console socket, if it has them.
func (c *collector) openInput(s *sink, id string) error {
	if path := c.dir.Pipe(id, shim.Input); exists(path) {
		fd, err := syscall.Open(path, syscall.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC|syscall.O_NOFOLLOW, 0)
		if err != nil {
			return err
		}
		s.input = fd
	}

	s.terminal = exists(s.dir + "/" + shim.Terminal)
	if !s.terminal {
		return nil
	}
	var err error
	if s.console, err = listenIn(s.dir, shim.Console); err != nil {
		return err
	}
	c.consoles[int32(s.console)] = s
	if err := c.addToPoll(s.console); err != nil {
		return err
	}
	if fd, ok := c.inherited[id]; ok {
		delete(c.inherited, id)
		return c.addTerminal(s, fd)
	}
	return nil
}

// listenIn listens on a socket in dir. It refers to dir by descriptor, because a socket path is
// limited to 107 bytes.
func listenIn(dir, name string) (int, error) {
	dirFile, err := os.Open(dir)
	if err != nil {
		return -1, err
	}
	defer dirFile.Close()
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC|syscall.SOCK_NONBLOCK, 0)
	if err != nil {
		return -1, os.NewSyscallError("socket", err)
	}
	_ = os.Remove(dir + "/" + name) // left by a previous shim
	path := "/proc/self/fd/" + strconv.Itoa(int(dirFile.Fd())) + "/" + name
	if err = syscall.Bind(fd, &syscall.SockaddrUnix{Name: path}); err == nil {
		err = syscall.Listen(fd, 16)
	}
	if err != nil {
		_ = syscall.Close(fd)
		return -1, os.NewSyscallError("listen", err)
	}
	return fd, nil
}

// maxConsoleConns limits a container's console connections that have not sent a terminal yet.
const maxConsoleConns = 8

// handleConsole handles an event on a console socket or on one of its connections.
func (c *collector) handleConsole(s *sink, fd int) {
	if fd != s.console {
		terminal, err := recvDescriptor(fd)
		if errors.Is(err, syscall.EAGAIN) {
			return
		}
		c.closeConn(s, fd)
		switch {
		case err != nil:
			logLine("receive terminal: " + err.Error())
		case s.pipes[0] >= 0:
			_ = syscall.Close(terminal) // the container already has a terminal
		default:
			if err := c.addTerminal(s, terminal); err != nil {
				logLine("receive terminal: " + err.Error())
			}
		}
		return
	}
	conn, _, err := syscall.Accept4(fd, syscall.SOCK_CLOEXEC|syscall.SOCK_NONBLOCK)
	if err != nil {
		return
	}
	if s.pipes[0] >= 0 {
		_ = syscall.Sendmsg(conn, []byte{0}, syscall.UnixRights(s.pipes[0]), nil, syscall.MSG_NOSIGNAL) // the client may have disconnected
		_ = syscall.Close(conn)
		return
	}
	if len(s.conns) >= maxConsoleConns || c.addToPoll(conn) != nil {
		_ = syscall.Close(conn)
		return
	}
	s.conns = append(s.conns, conn)
	c.consoles[int32(conn)] = s
}

// closeConn closes a console connection.
func (c *collector) closeConn(s *sink, fd int) {
	delete(c.consoles, int32(fd))
	_ = syscall.Close(fd)
	for i, conn := range s.conns {
		if conn == fd {
			s.conns = append(s.conns[:i], s.conns[i+1:]...)
			return
		}
	}
}

// recvDescriptor receives a single descriptor from a socket.
func recvDescriptor(fd int) (int, error) {
	var data [256]byte
	oob := make([]byte, syscall.CmsgSpace(4))
	n, oobn, _, _, err := syscall.Recvmsg(fd, data[:], oob, syscall.MSG_CMSG_CLOEXEC)
	if err != nil {
		return -1, err
	}
	messages, err := syscall.ParseSocketControlMessage(oob[:oobn])
	if err != nil || len(messages) != 1 {
		return -1, errors.Join(errors.New("no descriptor received; message length "+strconv.Itoa(n)), err)
	}
	fds, err := syscall.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		return -1, errors.Join(errors.New("no descriptor received"), err)
	}
	return fds[0], nil
}

// addTerminal starts reading from a terminal.
func (c *collector) addTerminal(s *sink, fd int) error {
	err := syscall.SetNonblock(fd, true)
	if err == nil {
		err = c.addToPoll(fd)
	}
	if err != nil {
		_ = syscall.Close(fd)
		return err
	}
	s.pipes[0] = fd
	c.pipes[int32(fd)] = s
	return nil
}

// updateTerminalPoll prevents a busy loop on a terminal that no process has open. Such a terminal
// is always ready, so it is polled edge-triggered until it has data again.
func (c *collector) updateTerminalPoll(s *sink, fd int, gotData bool) {
	if !s.terminal || gotData != s.idle {
		return
	}
	events := uint32(syscall.EPOLLIN)
	if !gotData {
		events |= 1 << 31 // EPOLLET, which package syscall defines as a negative number
	}
	event := syscall.EpollEvent{Events: events, Fd: int32(fd)}
	if err := syscall.EpollCtl(c.poll, syscall.EPOLL_CTL_MOD, fd, &event); err != nil {
		logLine("poll terminal: " + err.Error())
		return
	}
	s.idle = !gotData
}

// endInput closes the shim's end of a container's stdin.
func (c *collector) endInput(id string) {
	if s := c.sinks[id]; s != nil && s.input >= 0 {
		_ = syscall.Close(s.input)
		s.input = -1
	}
	_ = c.dir.RemovePipe(id, shim.Input)
	_ = os.Remove(c.dir.LogDir(id) + shim.InputEnd)
}

func (c *collector) closeInput(s *sink) {
	if s.input >= 0 {
		_ = syscall.Close(s.input)
		s.input = -1
	}
	for len(s.conns) > 0 {
		c.closeConn(s, s.conns[0])
	}
	if s.console >= 0 {
		delete(c.consoles, int32(s.console))
		_ = syscall.Close(s.console)
		s.console = -1
	}
}

// expireInterval is how often rotated logs are checked for expiry.
const expireInterval = time.Hour

func (c *collector) sweep() {
	now := time.Now()
	if now.Sub(c.lastSweep) < expireInterval {
		return
	}
	c.lastSweep = now
	for _, s := range c.sinks {
		s.expire(now)
	}
}
