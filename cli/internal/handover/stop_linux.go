package handover

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/internal/docker/containerstop"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// signalProcesses returns when a container's first process has exited, or must be killed.
func (h *Host) signalProcesses(ctx context.Context, c dockerengine.Container, grace, extension time.Duration) (mustKill bool, _ error) {
	pid := c.State.Pid
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return false, errNoProcess
	}
	defer unix.Close(pidfd)

	// In another PID namespace than the engine's, the number would be that of an unrelated process.
	cgroups, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup")
	if err != nil || !strings.Contains(string(cgroups), c.ID) {
		return false, errNoProcess
	}

	return containerstop.Extended(ctx, containerstop.Container{
		PID: pid, Signal: containerstop.ParseSignal(c.Config.StopSignal),
		// Through the engine, the container counts as stopped by a user.
		Send: func(sig syscall.Signal) error {
			return ignoreRemoved(h.Engine.Kill(ctx, c.ID, strconv.Itoa(int(sig))))
		},
		Processes: func() []int { return containerstop.Descendants(pid) },
		AwaitExit: func(ctx context.Context) error {
			for ctx.Err() == nil && !containerstop.Exited(uintptr(pidfd)) {
				client.Sleep(ctx, 10*time.Millisecond)
			}
			return ctx.Err()
		},
		CannotHold: func(err error) {
			h.Session.Warn([]string{fmt.Sprintf("if the first process of container %s exits early, its other programs are killed: %v", c.Name, err)})
		},
	}, grace, extension)
}
