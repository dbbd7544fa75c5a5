package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

const (
	stopTimeout = 20 * time.Second // for an agent to stop
	stopPoll    = 50 * time.Millisecond
)

// stopAgent stops the agent that runs under the shim in dir, if any, and prevents the shim from
// restarting the agent until release is called or this process exits. Containers keep running.
func stopAgent(ctx context.Context, dir string, out io.Writer) (release func() error, err error) {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return func() error { return nil }, nil // never ran under a shim
	}
	release, err = holdAgent(shim.Dir(dir))
	if err != nil {
		return nil, fmt.Errorf("block agent restarts: %w", err)
	}

	pid, running := runningAgent(shim.Dir(dir))
	if !running {
		return release, nil
	}
	fmt.Fprintf(out, "Stopping the agent (process %d) until this command finishes. Its containers keep running.\n\n", pid)
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
		return nil, errors.Join(fmt.Errorf("stop the agent: %w", err), release())
	}
	for deadline := time.Now().Add(stopTimeout); running; _, running = runningAgent(shim.Dir(dir)) {
		if time.Now().After(deadline) {
			return nil, errors.Join(fmt.Errorf("stop the agent: process %d is still running", pid), release())
		}
		select {
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), release())
		case <-time.After(stopPoll):
		}
	}
	return release, nil
}

// holdAgent creates the hold file. An existing one belongs to another program, which will remove it.
func holdAgent(dir shim.Dir) (release func() error, err error) {
	if err := dir.RemoveStaleHold(); err != nil {
		return nil, err
	}
	if _, err := os.Stat(dir.Hold()); err == nil {
		return func() error { return nil }, nil
	}

	release = func() error {
		if err := os.Remove(dir.Hold()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("unblock agent restarts: %w", err)
		}
		return nil
	}
	return release, dir.HoldWhileRunning()
}

// runningAgent returns the PID of the agent that the shim started. It compares the process start
// time to detect PID reuse.
func runningAgent(dir shim.Dir) (pid int, running bool) {
	text, err := os.ReadFile(dir.AgentState())
	if err != nil {
		return 0, false
	}
	f := strings.Fields(string(text))
	if len(f) < 2 {
		return 0, false
	}
	if pid, err = strconv.Atoi(f[0]); err != nil || pid <= 1 {
		return 0, false
	}
	stat, err := shim.ReadStat(pid)
	return pid, err == nil && strconv.FormatUint(stat.Start, 10) == f[1] && stat.State != 'Z'
}
