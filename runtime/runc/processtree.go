package runc

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// A processState is what /proc reports about one process.
type processState struct {
	pid    int
	status string
	call   int // the system call in which the main thread sleeps, or -1
}

func readProcFile(pid int, name string) string {
	text, _ := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), name)) // the process may have exited
	return string(text)
}

func readProcessState(pid int) processState {
	word, _, _ := strings.Cut(readProcFile(pid, "syscall"), " ")
	call, err := strconv.Atoi(word)
	if err != nil {
		call = -1
	}
	return processState{pid: pid, status: readProcFile(pid, "status"), call: call}
}

// statusField returns a value from the text of /proc/PID/status, or "".
func statusField(status, name string) string {
	_, rest, _ := strings.Cut(status, "\n"+name+":\t")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

// handles reports whether sig would reach the process's own code.
func (p processState) handles(sig syscall.Signal) bool {
	if p.postpones(sig) || p.killsItsCommand() {
		return false
	}
	if inMask(p.status, "SigCgt", sig) || p.call == unix.SYS_RT_SIGTIMEDWAIT {
		return true
	}

	// A program blocks the signals that it reads in another thread or from a signalfd. A shell
	// blocks them only while it forks.
	sleeps := strings.HasPrefix(statusField(p.status, "State"), "S")
	mayBeForking := statusField(p.status, "Threads") == "1" && !sleeps
	return inMask(p.status, "SigBlk", sig) && !mayBeForking
}

// postpones reports whether the process is a shell that acts on sig only after its command has exited.
// Shells always catch SIGINT, which is the stop signal of PostgreSQL's image.
func (p processState) postpones(sig syscall.Signal) bool {
	return sig == syscall.SIGINT && p.call == unix.SYS_WAIT4 && !inMask(p.status, "SigCgt", syscall.SIGTERM)
}

// killsItsCommand reports whether the process is su or runuser, which send SIGKILL to their command two
// seconds after a stop signal.
func (p processState) killsItsCommand() bool {
	name := statusField("\n"+p.status, "Name")
	return name == "su" || name == "runuser"
}

// A processTree has the children of each process in a container, by PID.
type processTree map[int][]processState

func readProcessTree(pids []int) processTree {
	tree := processTree{}
	for _, pid := range pids {
		p := readProcessState(pid)
		if parent, err := strconv.Atoi(statusField(p.status, "PPid")); err == nil {
			tree[parent] = append(tree[parent], p)
		}
	}
	return tree
}

// handlersBelow returns the highest descendants of a process that handle sig.
//
// A process without a handler is left out. The signal could only kill it, and its script would then
// continue as if the command had finished.
func (t processTree) handlersBelow(pid int, sig syscall.Signal) (found []int) {
	for _, child := range t[pid] {
		if child.handles(sig) {
			found = append(found, child.pid)
		} else {
			found = append(found, t.handlersBelow(child.pid, sig)...)
		}
	}
	return found
}

// bytesWritten returns a sum that changes when one of the processes writes, also through a mapping.
func bytesWritten(pids []int) (sum int64) {
	for _, pid := range pids {
		counters := readProcFile(pid, "io")
		sum += field(counters, "wchar:") + field(counters, "write_bytes:")
	}
	return sum
}

// waitsForDisk reports whether a thread of the process is in uninterruptible sleep, as in fsync.
func waitsForDisk(pid int) bool {
	threads, _ := os.ReadDir(filepath.Join("/proc", strconv.Itoa(pid), "task")) // the process may have exited
	for _, thread := range threads {
		status := readProcFile(pid, filepath.Join("task", thread.Name(), "status"))
		if strings.HasPrefix(statusField(status, "State"), "D") {
			return true
		}
	}
	return false
}
