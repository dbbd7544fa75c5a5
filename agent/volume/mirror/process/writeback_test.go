package process

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"
)

// lockEnv makes the test binary hold the write-back lock of a directory until its input ends.
const lockEnv = "SKEIN_TEST_WRITE_BACK_LOCK"

func init() {
	dir := os.Getenv(lockEnv)
	if dir == "" {
		return
	}

	killErr := KillWriteBack(dir)
	fmt.Println(errors.Join(killErr, lockWriteBack(dir)))
	_, _ = io.ReadAll(os.Stdin)
	os.Exit(0)
}

func startLockHolder(t *testing.T, dir string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe")
	cmd.Env = []string{lockEnv + "=" + dir}
	_, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}

	if line, _ := bufio.NewReader(out).ReadString('\n'); line != "<nil>\n" {
		t.Fatalf("the process has not taken the lock: %q", line)
	}
	return cmd
}

func expectKilled(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	err := cmd.Wait()
	if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGKILL {
		t.Errorf("the process ended with %v, want SIGKILL", err)
	}
}

func TestWriteBackProcessReplacesPreviousOne(t *testing.T) {
	dir := t.TempDir()
	first := startLockHolder(t, dir)
	second := startLockHolder(t, dir)
	expectKilled(t, first)

	// A process that has died leaves its file behind.
	if err := second.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	expectKilled(t, second)
	third := startLockHolder(t, dir)

	for range 2 {
		if err := KillWriteBack(dir); err != nil {
			t.Fatal(err)
		}
	}
	expectKilled(t, third)
}

func TestWriteBackProcessNeedsItsDirectory(t *testing.T) {
	if got := WriteBackMain(nil); got != exitUsage {
		t.Errorf("got the exit code %d, want %d", got, exitUsage)
	}
}
