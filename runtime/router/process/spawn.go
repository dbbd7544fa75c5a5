package process

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/helper"
	"github.com/skein-dev/skein/runtime/shim"
)

// socketSuffix follows the PID in the name of a router's control socket.
const socketSuffix = ".sock"

// Dir returns the router's directory within an agent's data directory.
func Dir(dataDir string) string { return filepath.Join(dataDir, "router") }

// spawn starts a router process that has neither a configuration nor listeners.
func (s *Supervisor) spawn() (*client, error) {
	if err := os.MkdirAll(s.cfg.Dir, 0o700); err != nil {
		return nil, err
	}
	log, err := openLogFiles(s.cfg.Dir, RouterLog, appendFlags)
	if err != nil {
		return nil, err
	}
	defer log.close()
	_ = log.append(nil) // rotates the log if a crash has filled it
	newest, _, err := log.newest()
	if err != nil {
		return nil, err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socketpair", err)
	}
	remote := os.NewFile(uintptr(pair[1]), "control")
	defer remote.Close()
	conn, err := unixConn(pair[0])
	if err != nil {
		return nil, err
	}
	cmd := &exec.Cmd{
		Path: s.cfg.Program, Args: []string{"skeind", Command, "--build", s.build, "--cgroup", s.cgroup()},
		Dir: s.cfg.Dir, Env: []string{}, // the agent's environment may contain a join token
		Stderr: log.files[newest], ExtraFiles: []*os.File{remote},
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := helper.Start(cmd); err != nil {
		_ = conn.Close()
		return nil, err
	}
	c := newClient(cmd.Process, conn, s.cfg.pingInterval, s.onEvent)
	c.exit = make(chan string, 1)
	go func() { // if the agent exits first, the shim reaps the router
		_ = cmd.Wait() // ProcessState has the result
		c.exit <- cmd.ProcessState.String()
	}()
	return c, nil
}

func (s *Supervisor) cgroup() string {
	if s.cfg.CgroupParent == "" {
		return ""
	}
	return filepath.Join(s.cfg.CgroupParent, cgroupName)
}

// forEachRouter connects to each running router, and removes the sockets of those that have exited.
// fn must close the connection.
func forEachRouter(dir string, fn func(*os.Process, *net.UnixConn)) error {
	d, err := os.Open(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer d.Close()
	names, err := d.Readdirnames(0)
	errs := []error{err}
	for _, name := range names {
		if !strings.HasSuffix(name, socketSuffix) {
			continue
		}
		// The directory's own path may be too long for a socket address.
		path := fmt.Sprintf("/proc/self/fd/%d/%s", d.Fd(), name)
		process, conn, err := dial(path)
		switch {
		case err == nil:
			fn(process, conn)
		case errors.Is(err, unix.ECONNREFUSED), errors.Is(err, unix.ENOENT):
			_ = os.Remove(path) // on error, the next agent tries again
		default:
			errs = append(errs, fmt.Errorf("connect to %s: %w", filepath.Join(dir, name), err))
		}
	}
	return errors.Join(errs...)
}

// dial connects to a control socket. It gets the PID from the kernel, so it works even if the
// router hangs.
func dial(path string) (*os.Process, *net.UnixConn, error) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, nil, err
	}
	var cred *unix.Ucred
	if err = unix.Connect(fd, &unix.SockaddrUnix{Name: path}); err == nil {
		cred, err = unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	}
	if err == nil && cred.Pid <= 0 {
		err = errors.New("the router is in another PID namespace")
	}
	if err != nil {
		unix.Close(fd)
		return nil, nil, err
	}
	process, _ := os.FindProcess(int(cred.Pid)) // never fails on Unix
	conn, err := unixConn(fd)
	return process, conn, err
}

func removeSocket(dir string, pid int) {
	_ = os.Remove(filepath.Join(dir, strconv.Itoa(pid)+socketSuffix)) // on error, the next agent tries again
}

// killTimeout limits how long Kill waits for processes to exit.
const killTimeout = 10 * time.Second

// Kill kills the routers that use dir, and waits until they have exited. No Supervisor may be
// running for dir.
func Kill(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()
	var errs []error
	err := forEachRouter(dir, func(p *os.Process, conn *net.UnixConn) {
		_ = conn.Close()
		if err := p.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
			errs = append(errs, fmt.Errorf("kill the router (process %d): %w", p.Pid, err))
			return
		}
		for running(p) {
			if !sleep(ctx, 5*time.Millisecond) {
				errs = append(errs, fmt.Errorf("wait for the router (process %d) to exit: %w", p.Pid, ctx.Err()))
				return
			}
		}
		removeSocket(dir, p.Pid)
	})
	return errors.Join(append(errs, err)...)
}

// running reports whether p has a thread that has not exited, and may therefore hold its sockets.
func running(p *os.Process) bool {
	if p.Signal(syscall.Signal(0)) != nil {
		return false
	}
	stat, err := shim.ReadStat(p.Pid)
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", p.Pid)) // empty if it has been reaped
	return err == nil && (stat.State != 'Z' || len(threads) > 1)
}
