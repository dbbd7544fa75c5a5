package server

import (
	"os"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// Timer slack is how late the kernel may fire a thread's timers. Threads and child processes
// inherit it.
const (
	defaultSlack = 50 * time.Microsecond // the kernel's default
	agentSlack   = time.Millisecond
)

// RelaxTimers raises the timer slack of all threads of this process. With the default slack, the
// monitor thread of Go's runtime accounts for a fifth of an idle agent's CPU time. [HoldThread]
// prevents runc and containers from inheriting the raised slack.
func RelaxTimers() error {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return err
	}
	for _, thread := range threads {
		err := os.WriteFile("/proc/"+thread.Name()+"/timerslack_ns", []byte(strconv.Itoa(int(agentSlack))), 0)
		if _, statErr := os.Stat("/proc/self/task/" + thread.Name()); err != nil && statErr == nil {
			return err // errors for threads that have exited are ignored
		}
	}
	return nil
}

// ResetTimerSlack gives the calling thread the kernel's default timer slack.
func ResetTimerSlack() { setTimerSlack(int(defaultSlack)) }

func setTimerSlack(ns int) {
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(ns), 0, 0, 0) // cannot fail
}

// HoldThread locks the calling goroutine to its thread and prepares the thread for starting runc,
// until the caller calls release. The lock is needed because runc is killed when the thread that
// started it exits.
//
// The thread gets the default timer slack, because containers inherit it. The thread also gets the
// default priority, so that many containers starting at once do not delay the agent.
func HoldThread() (release func()) {
	runtime.LockOSThread()
	slack, _ := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0) // cannot fail
	ResetTimerSlack()
	const thread = 0 // the calling thread
	priority, err := unix.Getpriority(unix.PRIO_PROCESS, thread)
	lowered := err == nil && unix.Setpriority(unix.PRIO_PROCESS, thread, 0) == nil
	return func() {
		setTimerSlack(slack)
		// The kernel returns 20 minus the niceness. A thread whose priority cannot be restored
		// stays locked, and exits with its goroutine.
		if !lowered || unix.Setpriority(unix.PRIO_PROCESS, thread, 20-priority) == nil {
			runtime.UnlockOSThread()
		}
	}
}
