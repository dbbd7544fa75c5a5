package containerstop

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// Gitea does not reap the daemons that git starts. A zombie still lists its signal handlers.
func TestStopDoesNotWaitForZombie(t *testing.T) {
	t.Parallel()
	zombie := exec.CommandContext(t.Context(), "sh", "-c", "trap : TERM; kill -KILL $$")
	if err := zombie.Start(); err != nil {
		t.Fatal(err)
	}
	defer zombie.Wait()
	pid := zombie.Process.Pid
	if err := unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil); err != nil {
		t.Fatal(err)
	}

	s := &extendedStop{programs: map[int]*stoppingProgram{}, Container: Container{
		PID: os.Getpid(), Signal: syscall.SIGTERM, Processes: func() []int { return []int{pid} }, CannotHold: func(error) {},
	}}
	defer s.close()
	s.observe()

	if len(s.programs) > 0 || s.held {
		t.Errorf("the stop waits for %d programs, and holds the first process: %t", len(s.programs), s.held)
	}
}
