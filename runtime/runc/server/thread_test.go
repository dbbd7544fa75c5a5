//go:build kernel

package server

import (
	"os/exec"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestChildrenHaveDefaultPriorityAndTimerSlack(t *testing.T) {
	runtime.LockOSThread() // the thread exits with the test, and its priority with it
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
	if now, err := unix.Getpriority(unix.PRIO_PROCESS, 0); err != nil || 20-now != -10 {
		t.Errorf("afterwards the thread has niceness %d, %v: want -10", 20-now, err)
	}
	if now, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0); err != nil || now != int(agentSlack) {
		t.Errorf("afterwards the thread has a timer slack of %d ns, %v: want %d", now, err, agentSlack)
	}
}
