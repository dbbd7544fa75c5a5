package containerstop

import (
	"errors"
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

// Exited reports whether a pidfd's process has exited, reaped or not. It also returns true if
// poll fails.
func Exited(fd uintptr) bool {
	n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return n > 0 || (err != nil && !errors.Is(err, unix.EINTR))
}

// Descendants returns a process and all processes below it.
func Descendants(pid int) []int {
	entries, _ := os.ReadDir("/proc") // without it, no process can be examined
	children := map[int][]int{}
	for _, entry := range entries {
		child, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if parent, err := strconv.Atoi(statusField(readProcFile(child, "status"), "PPid")); err == nil {
			children[parent] = append(children[parent], child)
		}
	}

	all := []int{pid}
	for i := 0; i < len(all); i++ {
		all = append(all, children[all[i]]...)
		delete(children, all[i]) // a reused PID could form a cycle
	}
	return all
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
		sum += ioCounter(counters, "wchar") + ioCounter(counters, "write_bytes")
	}
	return sum
}

// WrittenToDisk returns the bytes that a process, and the children that it has reaped, have written to
// files on disks.
func WrittenToDisk(pid int) int64 { return ioCounter(readProcFile(pid, "io"), "write_bytes") }

// ioCounter returns a value from the text of /proc/PID/io, or 0.
func ioCounter(counters, name string) int64 {
	_, rest, _ := strings.Cut(counters, "\n"+name+": ")
	value, _, _ := strings.Cut(rest, "\n")
	n, _ := strconv.ParseInt(value, 10, 64) // the process may have exited
	return n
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
