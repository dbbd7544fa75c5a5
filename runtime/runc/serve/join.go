//go:build runcserve

package main

// #include "join.h"
import "C"

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/opencontainers/runc/libcontainer"
)

// A needsInit says why a program is left to "runc init". Nothing of it has run.
type needsInit struct{ why error }

func (e needsInit) Error() string { return e.why.Error() }

// join starts a program in a running container by "runc join" (join.c), which takes a fifth of
// the processor time of "runc init". It may fail with a needsInit.
func (r *request) join(c *libcontainer.Container, config *specs.Process) (*os.Process, error) {
	state, err := c.State()
	if err != nil {
		return nil, err
	}
	text, err := joinPlan(state, config)
	if err != nil {
		return nil, needsInit{err}
	}
	plan, err := memoryFile(text)
	if err != nil {
		return nil, needsInit{err}
	}
	defer plan.Close()
	first, report, err := r.beginJoin(c, state, plan, int(config.User.UID))
	if err != nil {
		return nil, needsInit{err}
	}
	defer report.Close()
	failure, errReport := io.ReadAll(report) // it ends as the program begins
	_, errWait := first.Wait()
	var pid [4]byte
	_, errPID := plan.ReadAt(pid[:], 0)
	if err := errors.Join(errReport, errWait, errPID); err != nil {
		return nil, err
	}
	if pid := binary.NativeEndian.Uint32(pid[:]); pid != 0 {
		p, err := os.FindProcess(int(pid))
		if err != nil || len(failure) == 0 {
			return p, err
		}
		_, _ = p.Wait()
	}
	return nil, needsInit{errors.New("the program did not start by runc join")}
}

// beginJoin starts the first process of "runc join", and returns the pipe of its report.
func (r *request) beginJoin(c *libcontainer.Container, state *libcontainer.State, plan *os.File, uid int) (first *os.Process, report *os.File, err error) {
	files := make([]*os.File, C.join_cgroup_fds)
	defer func() {
		for _, f := range files[C.join_report_fd:] {
			if f != plan {
				_ = f.Close() // some are nil
			}
		}
	}()
	copy(files, r.stdio[:])
	files[C.join_plan_fd] = plan
	if files[C.join_target_fd], err = firstProcess(c, state.InitProcessPid); err != nil {
		return nil, nil, err
	}
	attr := &syscall.SysProcAttr{}
	for controller, dir := range state.CgroupPaths {
		if controller == "" { // v2
			group, err := os.OpenFile(dir, unix.O_PATH|unix.O_DIRECTORY, 0)
			if err != nil {
				return nil, nil, err
			}
			defer group.Close()
			attr.UseCgroupFD, attr.CgroupFD = true, int(group.Fd())
			continue
		}
		tasks, err := openFile(filepath.Join(dir, "tasks"), unix.O_WRONLY)
		if err != nil {
			return nil, nil, err
		}
		files = append(files, tasks)
	}
	if err := handOver(r.stdio, uid); err != nil {
		return nil, nil, err
	}
	if report, files[C.join_report_fd], err = os.Pipe(); err != nil {
		return nil, nil, err
	}
	first, err = os.StartProcess("/proc/self/exe", []string{"runc", "join"}, &os.ProcAttr{Env: []string{}, Files: files, Sys: attr})
	if err != nil {
		return nil, nil, errors.Join(err, report.Close())
	}
	return first, report, nil
}

// openFile spares a file of the kernel the poller, which os.OpenFile would try.
func openFile(path string, flags int) (*os.File, error) {
	fd, err := unix.Open(path, flags|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

func memoryFile(content []byte) (*os.File, error) {
	fd, err := unix.MemfdCreate("plan", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	f := os.NewFile(uintptr(fd), "plan")
	if _, err := f.Write(content); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// firstProcess returns a pidfd that is known to be of a container's first process, and not of a
// later one with its pid.
func firstProcess(c *libcontainer.Container, pid int) (*os.File, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, os.NewSyscallError("pidfd_open", err)
	}
	f := os.NewFile(uintptr(fd), "pidfd")
	if status, err := c.Status(); err != nil || status != libcontainer.Running { // it compares the time of the start
		return nil, errors.Join(fmt.Errorf("the container is %s", status), err, f.Close())
	}
	return f, nil
}

// handOver gives a user the pipes of its program, which may open them anew as /dev/stdout.
func handOver(stdio [3]*os.File, uid int) error {
	for _, f := range stdio {
		info, err := f.Stat()
		switch {
		case err != nil:
			return err
		case info.Mode()&os.ModeCharDevice != 0: // /dev/null
		case info.Mode()&os.ModeNamedPipe == 0:
			return errors.New("input or output is no pipe")
		default:
			if err := f.Chown(uid, -1); err != nil {
				return err
			}
		}
	}
	return nil
}
