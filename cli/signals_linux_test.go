package cli

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// A read from a pipe does not observe its context, and neither does a hung disk or a busy library.
func TestSignalEndsBlockedCommand(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		command string
		signal  syscall.Signal
	}{
		"manifest": {"apply -f ", syscall.SIGINT},
		"Compose":  {"convert -f ", syscall.SIGTERM},
		"secret":   {"create secret generic key --from-file key=", syscall.SIGTERM},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pipe := filepath.Join(t.TempDir(), "input.yaml")
			if err := syscall.Mkfifo(pipe, 0o600); err != nil {
				t.Fatal(err)
			}
			c := onTerminal(t, newFake(), tt.command+pipe)

			writer, err := os.OpenFile(pipe, os.O_WRONLY, 0) // returns when the command has opened the pipe
			if err != nil {
				t.Fatal(err)
			}
			defer writer.Close()

			if err := c.cmd.Process.Signal(tt.signal); err != nil {
				t.Fatal(err)
			}
			c.waitForExit(130)
		})
	}
}
