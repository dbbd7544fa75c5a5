package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// process identifies a process. The start time distinguishes it from a later process that reuses
// its PID.
type process struct {
	PID   int    `json:"pid"`
	Start uint64 `json:"start"` // in clock ticks since boot
}

// findProcess looks up a process. It returns false if the process has exited or is a zombie.
func findProcess(pid int) (process, bool) {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return process{}, false
	}
	// The second field is the command name in parentheses, which may contain any character.
	f := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(f) < 20 || f[0][0] == 'Z' || f[0][0] == 'X' {
		return process{}, false
	}
	start, err := strconv.ParseUint(string(f[19]), 10, 64)
	return process{PID: pid, Start: start}, err == nil
}

func (p process) alive() bool {
	now, ok := findProcess(p.PID)
	return ok && p.PID > 0 && now == p
}

// kill sends SIGKILL to p. It never signals another process that has reused the PID.
func (p process) kill() error {
	if p.PID <= 1 {
		return nil
	}
	fd, err := unix.PidfdOpen(p.PID, 0)
	if errors.Is(err, unix.ESRCH) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("open process %d: %w", p.PID, err)
	}
	defer func() { _ = unix.Close(fd) }()
	if !p.alive() {
		return nil
	}
	if err := unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("kill process %d: %w", p.PID, err)
	}
	return nil
}

// readPID returns the process named in a pid file. It returns false unless that process is running
// in the given network namespace.
func readPID(path, netns string) (process, bool) {
	text, err := os.ReadFile(path)
	if err != nil {
		return process{}, false
	}
	f := strings.Fields(string(text))
	if len(f) == 0 {
		return process{}, false
	}
	pid, err := strconv.Atoi(f[0])
	if err != nil || pid <= 1 {
		return process{}, false
	}
	p, ok := findProcess(pid)
	return p, ok && inNetns(pid, netns)
}

// inNetns reports whether a process is in the named network namespace. "" matches any namespace.
func inNetns(pid int, netns string) bool {
	if netns == "" {
		return true
	}
	a, aerr := os.Stat("/proc/" + strconv.Itoa(pid) + "/ns/net")
	b, berr := os.Stat(netnsPath(netns))
	return aerr == nil && berr == nil && os.SameFile(a, b)
}

// netnsProcesses returns all processes in the given network namespaces, except this one.
func netnsProcesses(netns ...string) ([]process, error) {
	var pins []os.FileInfo
	for _, name := range netns {
		if st, err := os.Stat(netnsPath(name)); err == nil && isNamespace(netnsPath(name)) {
			pins = append(pins, st)
		}
	}
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	var out []process
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || pid == os.Getpid() {
			continue
		}
		st, err := os.Stat(filepath.Join("/proc", e.Name(), "ns", "net"))
		if err != nil || !slices.ContainsFunc(pins, func(p os.FileInfo) bool { return os.SameFile(p, st) }) {
			continue // exited, or in another namespace
		}
		if p, ok := findProcess(pid); ok {
			out = append(out, p)
		}
	}
	return out, nil
}

// killAll calls find and kills the processes that it returns, until none are left. One pass is not
// enough, because a shim may start an agent just before the shim dies.
func killAll(ctx context.Context, find func() ([]process, error)) error {
	var remaining []process
	var lastErr error
	done := poll(ctx, killTimeout, func() bool {
		if remaining, lastErr = find(); lastErr != nil {
			return false
		}
		for _, p := range remaining {
			lastErr = errors.Join(lastErr, p.kill())
		}
		return len(remaining) == 0
	})
	if done {
		return nil
	}
	var pids []string
	for _, p := range remaining {
		pids = append(pids, strconv.Itoa(p.PID))
	}
	return errors.Join(fmt.Errorf("processes did not exit after SIGKILL: %s", strings.Join(pids, ", ")), lastErr)
}

// holdMountNamespaces keeps the mount namespaces of processes alive until release is called.
//
// The last process to leave a namespace unmounts its file systems, before the kernel has closed that
// process's files. If it is the FUSE server behind one of them, as a host's mirror process is, it
// waits forever for its own reply.
func holdMountNamespaces(processes []process) (release func()) {
	var held []*os.File
	for _, p := range processes {
		namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/mnt", p.PID))
		if err != nil {
			continue // it has exited
		}
		held = append(held, namespace)
	}

	return func() {
		for _, namespace := range held {
			_ = namespace.Close()
		}
	}
}
