package main

import (
	"errors"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

const (
	pipeSize = 1 << 20 // bytes of output that a container can buffer while no shim is reading
	minLimit = 4 << 10
)

// A collector copies container output from FIFOs to disk. It uses one loop and one buffer, so each
// container costs only two descriptors. It never syncs or waits: output that cannot be written is
// dropped and counted.
type collector struct {
	dir   shim.Dir
	poll  int // epoll
	watch int // inotify on the logs directory
	wake  int // eventfd that stops run
	done  chan struct{}

	sinks     map[string]*sink // by container
	pipes     map[int32]*sink  // by descriptor
	consoles  map[int32]*sink  // console sockets and connections by descriptor; see terminal.go
	inherited map[string]int   // terminals inherited from the previous shim, by container
	lastSweep time.Time
	buf       []byte // holds one frame
	eventBuf  []byte // holds inotify events
}

func newCollector(dir shim.Dir, terminals map[string]int) (*collector, error) {
	c := &collector{
		dir: dir, sinks: map[string]*sink{}, pipes: map[int32]*sink{}, done: make(chan struct{}),
		consoles: map[int32]*sink{}, inherited: terminals, lastSweep: time.Now(),
		buf: make([]byte, shim.HeaderLen+shim.MaxFrame), eventBuf: make([]byte, 8<<10),
	}
	var err error
	if c.poll, err = syscall.EpollCreate1(syscall.EPOLL_CLOEXEC); err != nil {
		return nil, os.NewSyscallError("epoll_create", err)
	}
	if c.watch, err = syscall.InotifyInit1(syscall.IN_CLOEXEC | syscall.IN_NONBLOCK); err != nil {
		return nil, os.NewSyscallError("inotify_init", err)
	}
	_, err = syscall.InotifyAddWatch(c.watch, dir.Logs(), syscall.IN_CREATE|syscall.IN_MOVED_TO|syscall.IN_MOVED_FROM|syscall.IN_DELETE)
	if err != nil {
		return nil, os.NewSyscallError("inotify_add_watch", err)
	}
	wake, _, e := syscall.Syscall(syscall.SYS_EVENTFD2, 0, syscall.O_CLOEXEC|syscall.O_NONBLOCK, 0)
	if e != 0 {
		return nil, os.NewSyscallError("eventfd", e)
	}
	c.wake = int(wake)
	if err := errors.Join(c.addToPoll(c.watch), c.addToPoll(c.wake)); err != nil {
		return nil, err
	}
	c.scan()
	for _, fd := range c.inherited {
		_ = syscall.Close(fd) // its container no longer exists
	}
	return c, nil
}

func (c *collector) addToPoll(fd int) error {
	return syscall.EpollCtl(c.poll, syscall.EPOLL_CTL_ADD, fd, &syscall.EpollEvent{Events: syscall.EPOLLIN, Fd: int32(fd)})
}

// run processes events until stop is called.
func (c *collector) run() {
	defer close(c.done)
	events := make([]syscall.EpollEvent, 64)
	for {
		c.sweep()
		n, err := syscall.EpollWait(c.poll, events, int(expireInterval/time.Millisecond))
		if err != nil && !errors.Is(err, syscall.EINTR) {
			logLine("wait for output: " + err.Error())
			return
		}
		for _, e := range events[:max(n, 0)] {
			switch int(e.Fd) {
			case c.wake:
				_, _ = syscall.Read(c.wake, c.eventBuf[:8])
				return
			case c.watch:
				c.handleDirEvents()
			default:
				if s := c.pipes[e.Fd]; s != nil {
					c.updateTerminalPoll(s, int(e.Fd), c.copyFrame(s, int(e.Fd)))
				} else if s := c.consoles[e.Fd]; s != nil {
					c.handleConsole(s, int(e.Fd))
				}
			}
		}
	}
}

// stop makes run return at a frame boundary, and waits for it.
func (c *collector) stop() {
	_, _ = syscall.Write(c.wake, []byte{1, 0, 0, 0, 0, 0, 0, 0})
	<-c.done
}

// prepareExec stops the collector and keeps its FIFOs and terminals open across exec. It returns
// the value for heldFDsEnv.
func (c *collector) prepareExec() string {
	c.stop()
	var list []string
	keep := func(fd int, name string) {
		if fd >= 0 {
			keepOnExec(fd)
			list = append(list, strconv.Itoa(fd)+name)
		}
	}
	for id, s := range c.sinks {
		keep(s.input, "")
		if s.terminal {
			keep(s.pipes[0], ":"+id)
			continue
		}
		keep(s.pipes[0], "")
		keep(s.pipes[1], "")
	}
	return strings.Join(list, " ")
}

// resume undoes prepareExec.
func (c *collector) resume() {
	for _, s := range c.sinks {
		for _, fd := range []int{s.pipes[0], s.pipes[1], s.input} {
			if fd >= 0 {
				syscall.CloseOnExec(fd)
			}
		}
	}
	c.done = make(chan struct{})
	go c.run()
}

// handleDirEvents processes pending inotify events for the logs directory.
func (c *collector) handleDirEvents() {
	for {
		n, err := syscall.Read(c.watch, c.eventBuf)
		if err != nil || n <= 0 {
			return
		}
		shim.Events(c.eventBuf[:n], func(_ int32, mask uint32, name string) {
			switch {
			case mask&syscall.IN_Q_OVERFLOW != 0:
				c.scan()
			case strings.HasPrefix(name, "."):
			case mask&(syscall.IN_MOVED_FROM|syscall.IN_DELETE) != 0:
				c.forget(name)
			case strings.HasSuffix(name, shim.EndMark):
				c.finish(strings.TrimSuffix(name, shim.EndMark))
			case strings.HasSuffix(name, shim.InputEnd):
				c.endInput(strings.TrimSuffix(name, shim.InputEnd))
			case mask&syscall.IN_ISDIR != 0:
				c.open(name)
			}
		})
	}
}

// scan resynchronizes the collector with the logs directory, to cover any missed events.
func (c *collector) scan() {
	entries, err := os.ReadDir(c.dir.Logs())
	if err != nil {
		logLine("list logs: " + err.Error())
		return
	}
	found := map[string]bool{}
	for _, e := range entries {
		if e.IsDir() && !strings.HasPrefix(e.Name(), ".") {
			found[e.Name()] = true
			c.open(e.Name())
		}
	}
	for id := range c.sinks {
		if !found[id] {
			c.forget(id)
		}
	}
	for _, e := range entries {
		if id, ok := strings.CutSuffix(e.Name(), shim.InputEnd); ok {
			c.endInput(id)
		}
		if id, ok := strings.CutSuffix(e.Name(), shim.EndMark); ok {
			c.finish(id)
		}
	}
}

// open starts reading a container's output.
func (c *collector) open(id string) {
	dir := c.dir.LogDir(id)
	if c.sinks[id] != nil || exists(dir+"/"+shim.ClosedFile) {
		return
	}
	s := newSink(dir)
	if err := c.openInput(s, id); err != nil {
		logLine("open stdin of " + id + ": " + err.Error())
		c.close(s)
		return
	}
	if s.terminal {
		c.sinks[id] = s
		touch(dir + "/" + shim.OpenedFile)
		return
	}
	for i, name := range []string{shim.PipeOut, shim.PipeErr} {
		fd, err := syscall.Open(c.dir.Pipe(id, name), syscall.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC|syscall.O_NOFOLLOW, 0)
		if err == nil {
			_, _, _ = syscall.Syscall(syscall.SYS_FCNTL, uintptr(fd), setPipeSize, pipeSize)
			s.pipes[i] = fd
			err = c.addToPoll(fd)
		}
		if errors.Is(err, syscall.ENOENT) { // the FIFO and its writer disappeared in a reboot
			c.close(s)
			c.finish(id)
			return
		}
		if err != nil {
			logLine("open output of " + id + ": " + err.Error())
			c.close(s)
			return
		}
		c.pipes[int32(fd)] = s
	}
	c.sinks[id] = s
	touch(dir + "/" + shim.OpenedFile)
}

// finish drains a container's output and closes its log.
func (c *collector) finish(id string) {
	dir := c.dir.LogDir(id)
	if s := c.sinks[id]; s != nil {
		for _, fd := range s.pipes {
			for fd >= 0 && c.copyFrame(s, fd) {
			}
		}
		s.flushLost()
		c.close(s)
		delete(c.sinks, id)
	}
	if exists(dir) {
		for _, name := range []string{shim.PipeOut, shim.PipeErr, shim.Input} {
			_ = c.dir.RemovePipe(id, name)
		}
		_ = os.Remove(dir + "/" + shim.Console)
		touch(dir + "/" + shim.ClosedFile)
	}
	_ = os.Remove(dir + shim.InputEnd)
	_ = os.Remove(dir + shim.EndMark)
}

func (c *collector) forget(id string) {
	if s := c.sinks[id]; s != nil {
		c.close(s)
		delete(c.sinks, id)
	}
}

func (c *collector) close(s *sink) {
	for _, fd := range s.pipes {
		if fd >= 0 {
			delete(c.pipes, int32(fd))
			_ = syscall.Close(fd)
		}
	}
	c.closeInput(s)
	s.close()
}

// copyFrame copies at most one frame from fd to the log, and reports whether there may be more.
func (c *collector) copyFrame(s *sink, fd int) bool {
	n, err := syscall.Read(fd, c.buf[shim.HeaderLen:shim.HeaderLen+s.chunk])
	if errors.Is(err, syscall.EINTR) {
		return true
	}
	if err != nil || n <= 0 {
		return false
	}
	stream := shim.Stdout
	if fd == s.pipes[1] {
		stream = shim.Stderr
	}
	shim.Header{Stream: stream, Len: n, Time: time.Now().UnixNano()}.Put(c.buf)
	s.write(c.buf[:shim.HeaderLen+n])
	return true
}

func touch(path string) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			logLine(err.Error())
		}
		return
	}
	_ = f.Close()
}
