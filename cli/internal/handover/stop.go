package handover

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

const (
	defaultGrace = 10 * time.Second // Docker's
	// maxGrace stands for a grace period without a limit.
	maxGrace = time.Hour
	// stopExtension is how long a container with data may keep writing after its grace period.
	stopExtension = time.Minute

	exitKilled = 137
	noRestart  = "no"
)

// RecordContainers returns the entries of a project's journal for its containers. It keeps what the journal
// knows from before the move has disabled and stopped a container.
func RecordContainers(p *dockerproject.Project, containers []dockerengine.Container) (entries []dockerproject.Container) {
	for _, c := range containers {
		if dockerengine.IsOneOff(c) {
			continue
		}

		policy := c.HostConfig.RestartPolicy
		entry := dockerproject.Container{
			ID: c.ID, Name: c.Name, Service: dockerengine.Service(c), Image: c.Image, Running: c.State.Running,
			Restart: dockerproject.RestartPolicy{Name: string(policy.Name), MaxRetries: policy.MaximumRetryCount},
		}
		if original, known := p.RestartPolicyOf(c.ID, entry.Service); known && policy.IsNone() && wasDisabled(p, c) {
			entry.Restart = original
		}

		stopping := p.Phase == dockerproject.InStopping || p.Phase == dockerproject.InImporting
		ran := func(old dockerproject.Container) bool { return old.Name == c.Name && old.Running }
		entry.Running = entry.Running || stopping && slices.ContainsFunc(p.Containers, ran)
		entries = append(entries, entry)
	}
	return entries
}

// wasDisabled reports whether skein may have turned off the restart policy of a container, as opposed to the
// user or the Compose file.
func wasDisabled(p *dockerproject.Project, c dockerengine.Container) bool {
	if p.Phase == dockerproject.Returned || p.Phase == dockerproject.InPreparing {
		return false
	}
	return slices.ContainsFunc(slices.Concat(p.Containers, p.Status.Disabled), func(old dockerproject.Container) bool { return old.ID == c.ID })
}

// DisableRestarts keeps Docker from starting containers by itself, also at the next boot. The caller must
// have recorded their policies.
func (h *Host) DisableRestarts(ctx context.Context, containers []dockerengine.Container) error {
	var group errgroup.Group
	for _, c := range containers {
		if c.HostConfig.RestartPolicy.IsNone() {
			continue
		}
		group.Go(func() error {
			return ignoreRemoved(h.Engine.SetRestartPolicy(ctx, c.ID, dockerengine.RestartPolicy{Name: noRestart}))
		})
	}
	return group.Wait()
}

func ignoreRemoved(err error) error {
	if dockerengine.IsNotFound(err) {
		return nil
	}
	return err
}

// Stop stops containers so that they can save their data. It warns about each container with data that had
// to be killed, and returns their names.
func (h *Host) Stop(ctx context.Context, containers []dockerengine.Container) (killed []string, _ error) {
	withData := map[string]bool{}
	for _, c := range containers {
		withData[serviceOf(c)] = withData[serviceOf(c)] || dockerengine.WritesData(c)
	}

	for _, services := range stopOrder(dependencies(containers), withData) {
		step := slices.DeleteFunc(slices.Clone(containers), func(c dockerengine.Container) bool { return !slices.Contains(services, serviceOf(c)) })
		wasKilled := make([]bool, len(step))
		var group errgroup.Group
		for i, c := range step {
			group.Go(func() (err error) {
				wasKilled[i], err = h.stopContainer(ctx, c.ID)
				return ignoreRemoved(err)
			})
		}
		err := group.Wait()

		for i, c := range step {
			if wasKilled[i] && dockerengine.WritesData(c) {
				killed = append(killed, c.Name)
				h.warnKilled("container " + c.Name)
			}
		}
		if err != nil {
			return killed, err
		}
	}
	return killed, nil
}

func (h *Host) warnKilled(subject string) {
	h.Session.Warn([]string{subject + " did not stop in time and was killed, so any data that it had not saved is lost"})
}

// errNoProcess means that the processes of a container cannot be examined.
var errNoProcess = errors.New("the container's first process is not visible")

func (h *Host) stopContainer(ctx context.Context, id string) (killed bool, _ error) {
	c, err := h.Engine.Container(ctx, id)
	if err != nil || !c.State.Running {
		return false, err
	}
	if c.State.Paused {
		if err := h.Engine.Unpause(ctx, id); err != nil {
			return false, err
		}
	}

	grace, extension := stopLimits(c)
	killed, err = h.signalProcesses(ctx, c, grace, extension)
	switch {
	case errors.Is(err, errNoProcess):
		err = h.Engine.Stop(ctx, id, grace+extension)
	case killed:
		err = h.Engine.Kill(ctx, id, "KILL")
	}
	if err != nil {
		return false, err
	}

	exitCode, err := h.awaitStopped(ctx, id)
	return killed || exitCode == exitKilled, err
}

func stopLimits(c dockerengine.Container) (grace, extension time.Duration) {
	grace = defaultGrace
	if seconds := c.Config.StopTimeout; seconds != nil {
		grace = time.Duration(*seconds) * time.Second
	}
	if grace < 0 {
		grace = maxGrace
	}

	if dockerengine.WritesData(c) {
		return max(grace, time.Second), stopExtension
	}
	return grace, 0
}

// awaitStopped waits until the engine has noticed an exit, and has freed the container's ports and mounts.
func (h *Host) awaitStopped(ctx context.Context, id string) (exitCode int, _ error) {
	const interval, timeout = 20 * time.Millisecond, 2 * time.Minute
	for start := time.Now(); ; {
		c, err := h.Engine.Container(ctx, id)
		switch {
		case err != nil, !c.State.Running:
			return c.State.ExitCode, err
		case c.State.Restarting:
			if err := h.Engine.Stop(ctx, id, 0); err != nil {
				return 0, err
			}
		}

		if time.Since(start) > timeout {
			return 0, errors.New("container " + c.Name + " does not stop")
		}
		if !client.Sleep(ctx, interval) {
			return 0, ctx.Err()
		}
	}
}
