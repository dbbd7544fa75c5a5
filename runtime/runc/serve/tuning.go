//go:build runcserve

package main

import (
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

const (
	collectAt = 200             // per cent by which the heap may grow: it is small
	restAfter = 2 * time.Second // without a start until what has fallen free is given back
	// monitorSlack is how late the monitor thread of Go may wake up, which it would every 70 µs
	// while others work. It hands the processor of a thread that waits in the kernel to another.
	monitorSlack = 2 * time.Millisecond
)

// tuneRuntime has the server spend less on the runtime of Go. Call starting for each container, and not
// for an exec: each probe would cost a collection.
func tuneRuntime() (starting func()) {
	debug.SetGCPercent(collectAt)
	usualSlack, _ = unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0) // it does not fail
	// It is the second thread. Those that it starts inherit the slack: see exactTimers.
	if tasks, err := os.Open("/proc/self/task"); err == nil {
		if ids, _ := tasks.Readdirnames(2); len(ids) == 2 { // in the order of their birth
			_ = os.WriteFile("/proc/"+ids[1]+"/timerslack_ns", strconv.AppendInt(nil, int64(monitorSlack), 10), 0)
		}
		_ = tasks.Close()
	}
	rest := time.AfterFunc(restAfter, debug.FreeOSMemory)
	return func() { rest.Reset(restAfter) }
}

// usualSlack is the timer slack that the server began with.
var usualSlack int

// exactTimers gives that to the processes which the caller starts until it calls release.
func exactTimers() (release func()) {
	runtime.LockOSThread()
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(usualSlack), 0, 0, 0) // it fails for no value
	return runtime.UnlockOSThread
}
