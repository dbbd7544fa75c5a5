package network

import (
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// UserCount is the number of UIDs and GIDs in a user namespace.
const UserCount = 1 << 16

// WithUsers starts a process in a new user namespace, in which root maps to the host UID and GID
// base, and calls f with the process's PID. flags are clone(2) flags for further namespaces; the
// user namespace owns them. The process is stopped before its first instruction and killed when f
// returns. Namespaces that f has pinned or opened survive.
//
// The host's root user owns the user namespace. It therefore has all capabilities there, even those
// that it lacks outside the namespace.
func WithUsers(base uint32, flags uintptr, f func(pid int) error) error {
	ids := []syscall.SysProcIDMap{{ContainerID: 0, HostID: int(base), Size: UserCount}}
	// ptrace attaches the child to the thread that started it, so this goroutine must stay on that
	// thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	p, err := os.StartProcess("/proc/self/exe", []string{"namespaces"}, &os.ProcAttr{Env: []string{}, Sys: &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWUSER | flags, UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true,
		Ptrace: true, Pdeathsig: syscall.SIGKILL,
	}})
	if err != nil {
		return fmt.Errorf("create user namespace: %w", err)
	}
	err = f(p.Pid)
	_ = p.Kill()
	// wait4 reports the stop first, and then the exit.
	for {
		var status syscall.WaitStatus
		_, werr := syscall.Wait4(p.Pid, &status, syscall.WALL, nil)
		if werr == syscall.EINTR || werr == nil && status.Stopped() {
			continue
		}
		_ = p.Release()
		return err
	}
}

// enter moves the calling thread into a namespace.
func enter(path string, flag int) error {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: path, Err: err}
	}
	defer unix.Close(fd)
	if err := unix.Setns(fd, flag); err != nil {
		return &fs.PathError{Op: "enter", Path: path, Err: err}
	}
	return nil
}

// createWithUserNS creates namespaces that are owned by a new user namespace.
func (p *Namespaces) createWithUserNS(s Spec) error {
	return WithUsers(s.Users, s.flags(), func(pid int) error {
		if err := p.pin(s, fmt.Sprintf("/proc/%d/ns", pid)); err != nil {
			return err
		}
		return onThrowawayThread(func() error {
			for kind, flag := range map[Kind]int{UTS: unix.CLONE_NEWUTS, Net: unix.CLONE_NEWNET} {
				if kind == Net && s.Host {
					continue
				}
				if err := enter(p.Path(s.Name, kind), flag); err != nil {
					return err
				}
			}
			return initNamespaces(s)
		})
	})
}
