//go:build runcserve

package main

import (
	"os"
	"runtime/debug"
	"strconv"
	"time"
)

const (
	collectAt = 200             // per cent by which the heap may grow: it is small
	restAfter = 2 * time.Second // without a request until what has fallen free is given back
	// monitorSlack is how late the monitor thread of Go may wake up, which it would every 70 µs
	// while others work. It hands the processor of a thread that waits in the kernel to another.
	monitorSlack = 2 * time.Millisecond
)

// thrift has the server spend less on the runtime of Go. Call busy for each request.
func thrift() (busy func()) {
	debug.SetGCPercent(collectAt)
	// It is the second thread. No process is started from there, which would inherit the slack.
	if tasks, err := os.Open("/proc/self/task"); err == nil {
		if ids, _ := tasks.Readdirnames(2); len(ids) == 2 { // in the order of their birth
			_ = os.WriteFile("/proc/"+ids[1]+"/timerslack_ns", strconv.AppendInt(nil, int64(monitorSlack), 10), 0)
		}
		_ = tasks.Close()
	}
	rest := time.AfterFunc(restAfter, debug.FreeOSMemory)
	return func() { rest.Reset(restAfter) }
}
