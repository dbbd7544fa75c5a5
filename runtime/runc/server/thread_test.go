//go:build kernel

package server

import (
	"os/exec"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestChildrenHaveDefaultPriorityAndTimerSlack(t *testing.T) {
	runtime.LockOSThread() // the thread exits with the test, so the priority need not be restored
	if err := unix.Setpriority(unix.PRIO_PROCESS, 0, -10); err != nil {
		t.Fatal(err)
	}
	if err := RelaxTimers(); err != nil {
		t.Fatal(err)
	}
	release := HoldThread()
	out, err := exec.CommandContext(t.Context(), "sh", "-c", "nice; cat /proc/self/timerslack_ns").Output()
	release()
	if want := "0\n50000\n"; err != nil || string(out) != want {
		t.Errorf("niceness and timer slack of a child: %q, %v; want %q", out, err, want)
	}
	if got, err := unix.Getpriority(unix.PRIO_PROCESS, 0); err != nil || 20-got != -10 {
		t.Errorf("afterwards the thread has niceness %d, %v: want -10", 20-got, err)
	}
	if got, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0); err != nil || got != int(agentSlack) {
		t.Errorf("afterwards the thread has a timer slack of %d ns, %v: want %d", got, err, agentSlack)
	}
}
