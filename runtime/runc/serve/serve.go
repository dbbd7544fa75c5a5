//go:build runcserve

// The files of this directory are laid over runc's sources and compiled with them: see
// ../sources.sh. They add the command "runc --root DIR serve", by which one process
// does for many containers what "run --detach" and "exec" do for one
// each. Only "runc init" starts anew for each of them, or for most programs that
// are run in a container the cheaper "runc join".
//
// Requests come by the socket that is descriptor 3, one in each message: the
// arguments that runc would have, separated by NUL, and with them four
// descriptors: standard input, output and error, and a socket for the answers.
// The first byte of an answer says what it is:
//
//	+TEXT             done; what was to be started runs. TEXT says why an exec took "runc init"
//	-TEXT             it failed: runc's own words
//	=PID STATUS TIME  the process that was started has ended, with this wait status, at so
//	                  many nanoseconds since 1970: whoever asked may have stood still for a while
//
// The process stays a zombie until a byte comes back, so that whoever asked can write
// its end down first. If he dies before, or this program does, the next subreaper
// finds it.
package main

/*
#include <string.h>
#include <sys/prctl.h>

static int timer_slack;

// A Go program has a thread that wakes up every 70 µs while others work. "runc init" lives for
// milliseconds and needs none of what it does, so it may be late: it starts with the timers of
// the first thread, and this runs before there is another.
static void __attribute__((constructor)) relax_timers(int argc, char **argv) {
	if (argc < 2 || strcmp(argv[1], "init") != 0)
		return;
	timer_slack = prctl(PR_GET_TIMERSLACK);
	prctl(PR_SET_TIMERSLACK, 10 * 1000 * 1000UL);
}

// The first thread becomes the container's program, whose timers are to be as exact as ever.
static void restore_timers(void) {
	if (timer_slack > 0)
		prctl(PR_SET_TIMERSLACK, (unsigned long)timer_slack);
}
*/
import "C"

import (
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"github.com/opencontainers/runtime-spec/specs-go"
	"github.com/sirupsen/logrus"
	"github.com/urfave/cli"
	"golang.org/x/sys/unix"

	"github.com/opencontainers/runc/libcontainer"
	"github.com/opencontainers/runc/libcontainer/specconv"
)

// It comes before every init function, one of which is "runc init".
var _ = func() bool { C.restore_timers(); return true }()

func init() {
	if len(os.Args) != 4 || os.Args[1] != "--root" || os.Args[3] != "serve" {
		return
	}
	if err := serve(os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

const (
	requestSocket = 3
	maxRequest    = 64 << 10
)

// serve answers requests until nobody can make one.
func serve(root string) error {
	logrus.SetOutput(io.Discard) // errors are answered
	libcontainer.Resident = true
	starting := tuneRuntime()
	runtime.GOMAXPROCS(runtime.NumCPU()) // the environment is what "runc init" is to have
	if err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &memlock); err != nil {
		return os.NewSyscallError("getrlimit", err)
	}
	requests, err := socket(requestSocket)
	if err != nil {
		return err
	}
	text, rights := make([]byte, maxRequest), make([]byte, unix.CmsgSpace(4*4))
	for {
		n, m, _, _, err := requests.ReadMsgUnix(text, rights)
		if n == 0 || errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		r, err := newRequest(root, strings.Split(string(text[:n]), "\x00"), rights[:m])
		if err != nil {
			return err
		}
		if r.args[0] == "run" {
			starting()
		}
		go r.answer()
	}
}

// memlock is the limit that the server began with. On cgroup v2 libcontainer lifts it for its own
// process, to load the filter of devices, and all that start after the first container would inherit that.
var memlock unix.Rlimit

// keepMemlock gives a process the limit that it would have from a runc of its own.
func keepMemlock(p *specs.Process) {
	const name = "RLIMIT_MEMLOCK"
	if !slices.ContainsFunc(p.Rlimits, func(l specs.POSIXRlimit) bool { return l.Type == name }) {
		p.Rlimits = append(p.Rlimits, specs.POSIXRlimit{Type: name, Soft: memlock.Cur, Hard: memlock.Max})
	}
}

// socket makes a connection of a descriptor, which it closes.
func socket(fd int) (*net.UnixConn, error) {
	f := os.NewFile(uintptr(fd), "socket")
	defer f.Close()
	conn, err := net.FileConn(f)
	if err != nil {
		return nil, err
	}
	return conn.(*net.UnixConn), nil
}

type request struct {
	root  string
	args  []string
	stdio [3]*os.File
	conn  *net.UnixConn

	bundle, console, pidFile, process string

	remark string // of the answer that it is done
}

// A child is a process that was started for a request.
type child interface {
	Pid() (int, error)
	Signal(os.Signal) error
	Wait() (*os.ProcessState, error)
}

// joined is a child that "runc join" has started.
type joined struct{ *os.Process }

func (j joined) Pid() (int, error) { return j.Process.Pid, nil }

func newRequest(root string, args []string, rights []byte) (*request, error) {
	messages, err := unix.ParseSocketControlMessage(rights)
	if err != nil || len(messages) != 1 {
		return nil, errors.Join(errors.New("a request came without descriptors"), err)
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 4 {
		return nil, errors.Join(errors.New("a request came without its descriptors"), err)
	}
	r := &request{root: root, args: args}
	for i := range r.stdio {
		unix.CloseOnExec(fds[i])
		r.stdio[i] = os.NewFile(uintptr(fds[i]), "stdio")
	}
	unix.CloseOnExec(fds[3])
	r.conn, err = socket(fds[3])
	return r, err
}

func (r *request) answer() {
	defer r.conn.Close()
	p, err := r.do()
	if err != nil {
		fmt.Fprintln(r.stdio[2], err) // as runc does
	}
	for _, f := range r.stdio {
		_ = f.Close()
	}
	if err != nil {
		_, _ = r.conn.Write([]byte("-" + err.Error()))
		return
	}
	if _, err = r.conn.Write([]byte("+" + r.remark)); err == nil {
		err = r.seeOff(p)
	}
	if err != nil && r.args[0] == "exec" { // it was given up; a container is for the next agent to judge
		_ = p.Signal(unix.SIGKILL)
		_, _ = p.Wait()
	}
}

// seeOff waits for the end of a process, tells it, and reaps the process.
func (r *request) seeOff(p child) error {
	pid, err := p.Pid()
	if err != nil {
		return err
	}
	status, err := ended(pid)
	if err != nil {
		return err
	}
	if _, err := r.conn.Write(fmt.Appendf(nil, "=%d %d %d", pid, status, time.Now().UnixNano())); err != nil {
		return err
	}
	if _, err := r.conn.Read(make([]byte, 1)); err != nil {
		return err
	}
	_, _ = p.Wait()
	return nil
}

// ended waits until a child has ended, and leaves it to be reaped.
func ended(pid int) (unix.WaitStatus, error) {
	fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK)
	if err != nil {
		return 0, os.NewSyscallError("pidfd_open", err)
	}
	f := os.NewFile(uintptr(fd), "pidfd") // no thread waits for it
	defer f.Close()
	raw, err := f.SyscallConn()
	if err != nil {
		return 0, err
	}
	err = raw.Read(func(fd uintptr) bool {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return n > 0 || err != nil && !errors.Is(err, unix.EINTR)
	})
	if err != nil {
		return 0, err
	}
	var info [128]byte // siginfo_t, of which package unix names no more than the beginning
	if err := unix.Waitid(unix.P_PID, pid, (*unix.Siginfo)(unsafe.Pointer(&info)), unix.WEXITED|unix.WNOWAIT, nil); err != nil {
		return 0, os.NewSyscallError("waitid", err)
	}
	value := binary.NativeEndian.Uint32(info[24:])
	switch code := binary.NativeEndian.Uint32(info[8:]); code {
	case 1: // CLD_EXITED
		return unix.WaitStatus(value << 8), nil
	case 3: // CLD_DUMPED
		return unix.WaitStatus(value | 0x80), nil
	default:
		return unix.WaitStatus(value), nil
	}
}

// do does what was asked for. A panic of one request is no end of the others.
func (r *request) do() (p child, err error) {
	defer func() {
		if what := recover(); what != nil {
			err = fmt.Errorf("panic: %v\n%s", what, debug.Stack())
		}
	}()
	defer exactTimers()()
	flags := flag.NewFlagSet(r.args[0], flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&r.bundle, "bundle", "", "")
	flags.StringVar(&r.console, "console-socket", "", "")
	flags.StringVar(&r.pidFile, "pid-file", "", "")
	flags.StringVar(&r.process, "process", "", "")
	flags.Bool("detach", false, "") // nothing else is done here
	flags.Bool("tty", false, "")    // the process says so itself
	if err := flags.Parse(r.args[1:]); err != nil {
		return nil, err
	}
	if flags.NArg() != 1 {
		return nil, errEmptyID
	}
	id := flags.Arg(0)
	switch verb := r.args[0]; verb {
	case "run":
		if p, err = r.run(id); err != nil {
			err = fmt.Errorf("runc run failed: %w", err)
		}
	case "exec":
		if p, err = r.exec(id); err != nil {
			err = fmt.Errorf("exec failed: %w", err)
		}
	default:
		err = errors.New("not served: " + verb)
	}
	return p, err
}

func (r *request) run(id string) (child, error) {
	spec, profile, err := readSpec(filepath.Join(r.bundle, specConfig))
	if err != nil {
		return nil, err
	}
	keepMemlock(spec.Process)
	rootless, err := shouldUseRootlessCgroupManager(cli.NewContext(nil, flag.NewFlagSet("", flag.ContinueOnError), nil))
	if err != nil {
		return nil, err
	}
	config, err := specconv.CreateLibcontainerConfig(&specconv.CreateOpts{
		CgroupName: id, Spec: spec, RootlessEUID: os.Geteuid() != 0, RootlessCgroups: rootless,
	})
	if err != nil {
		return nil, err
	}
	config.Seccomp = profile
	for i, l := range config.Labels {
		if strings.HasPrefix(l, "bundle=") { // it takes the working directory for the bundle
			config.Labels[i] = "bundle=" + r.bundle
		}
	}
	c, err := libcontainer.Create(r.root, id, config)
	if err != nil {
		return nil, err
	}
	p, err := r.start(c, spec.Process, true)
	if err != nil {
		// Where the first process died before its time, somebody still waits for it to
		// open this.
		if fd, e := unix.Open(filepath.Join(r.root, id, "exec.fifo"), unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0); e == nil {
			_ = unix.Close(fd)
		}
		_ = c.Destroy()
	}
	return p, err
}

func (r *request) exec(id string) (child, error) {
	c, err := loaded(r.root, id)
	if err != nil {
		return nil, err
	}
	switch status, err := statusOnceThawed(c); {
	case err != nil:
		return nil, err
	case status == libcontainer.Stopped:
		return nil, errors.New("cannot exec in a stopped container")
	case status == libcontainer.Paused:
		return nil, errors.New("cannot exec in a paused container (use --ignore-paused to override)")
	}
	set := flag.NewFlagSet("", flag.ContinueOnError)
	set.String("process", r.process, "")
	config, err := getProcess(cli.NewContext(nil, set, nil), c)
	if err != nil {
		return nil, err
	}
	keepMemlock(config)
	var other needsInit
	p, err := r.join(c, config)
	switch {
	case errors.As(err, &other):
		r.remark = other.Error()
		if c, err = libcontainer.Load(r.root, id); err != nil { // a start holds its lock, and may hang
			return nil, err
		}
		return r.start(c, config, false)
	case err != nil:
		return nil, err
	}
	return r.announce(joined{p}, nil)
}

// statusOnceThawed waits while a cgroup v2 above the container is frozen, of which runc knows nothing. A child
// that is born there stands still before its execve, and with it the thread that made it, which the
// next garbage collection would wait for.
func statusOnceThawed(c *libcontainer.Container) (libcontainer.Status, error) {
	state, err := c.State()
	if err != nil {
		return 0, err
	}
	for began := time.Now(); state.CgroupPaths[""] != ""; time.Sleep(10 * time.Millisecond) {
		events, _ := os.ReadFile(filepath.Join(state.CgroupPaths[""], "cgroup.events")) // one that is gone is not frozen
		if !strings.Contains(string(events), "frozen 1") {
			break
		}
		if time.Since(began) > time.Minute {
			return libcontainer.Paused, nil
		}
	}
	return c.Status()
}

// start starts a process in a container, whose first it may be.
func (r *request) start(c *libcontainer.Container, config *specs.Process, first bool) (child, error) {
	p, err := newProcess(config)
	if err != nil {
		return nil, err
	}
	p.Init, p.LogLevel = first, strconv.Itoa(int(logrus.GetLevel()))
	if config.Terminal {
		t, err := setupIO(p, c, true, true, r.console)
		if err != nil {
			return nil, err
		}
		defer t.Close()
	} else {
		p.Stdin, p.Stdout, p.Stderr = r.stdio[0], r.stdio[1], r.stdio[2]
	}
	return r.announce(p, c.Run(p))
}

// announce writes down the pid of a child, or ends it if that or its start has failed.
func (r *request) announce(p child, err error) (child, error) {
	if err == nil && r.pidFile != "" {
		err = writePID(r.pidFile, p)
	}
	if err != nil {
		_ = p.Signal(unix.SIGKILL) // unless it has ended
		_, _ = p.Wait()
		return nil, err
	}
	return p, nil
}

// writePID makes a file that is whole once it is there.
func writePID(path string, p child) error {
	pid, err := p.Pid()
	if err != nil {
		return err
	}
	if err := os.WriteFile(path+".new", []byte(strconv.Itoa(pid)), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}
