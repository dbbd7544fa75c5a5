package handover

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

const (
	// defaultCheckTime is Docker's default for both the interval and the timeout of a health check.
	defaultCheckTime = 30 * time.Second
	// ownCheckInterval separates the health checks that a healthWatch runs in one container.
	ownCheckInterval = 5 * time.Second
)

// A healthWatch reports whether containers are up. Docker may run the first health check only after a
// whole interval, which can be longer than startTimeout. The watch therefore runs such a check itself.
type healthWatch struct {
	host   *Host
	checks map[string]ownCheck // by runOf
}

// An ownCheck is the last result of a check that a healthWatch has run.
type ownCheck struct {
	passed bool
	at     time.Time
}

func (h *Host) watchHealth() *healthWatch {
	return &healthWatch{host: h, checks: map[string]ownCheck{}}
}

// runOf identifies one start of a container.
func runOf(c dockerengine.Container) string { return c.ID + c.State.StartedAt }

func healthOf(c dockerengine.Container) container.HealthStatus {
	if c.State.Health == nil {
		return container.NoHealthcheck
	}
	return c.State.Health.Status
}

func (w *healthWatch) isUp(ctx context.Context, c dockerengine.Container) bool {
	if !c.State.Running || c.State.Restarting {
		return false
	}

	switch healthOf(c) {
	case container.Healthy, container.NoHealthcheck:
		return true
	case container.Starting:
		return w.passesOwnCheck(ctx, c)
	}
	return false
}

// passesOwnCheck never fails a container. That is left to Docker, which counts the retries.
func (w *healthWatch) passesOwnCheck(ctx context.Context, c dockerengine.Container) bool {
	check := c.Config.Healthcheck
	if check == nil || len(check.Test) < 2 || check.Interval <= defaultCheckTime {
		return false
	}
	last := w.checks[runOf(c)]
	if last.passed || time.Since(last.at) < ownCheckInterval {
		return last.passed
	}

	ctx, cancel := context.WithTimeout(ctx, cmp.Or(check.Timeout, defaultCheckTime))
	defer cancel()
	code, err := w.host.Engine.Exec(ctx, c.ID, healthCommand(c.Config))
	passed := err == nil && code == 0
	w.checks[runOf(c)] = ownCheck{passed: passed, at: time.Now()}
	return passed
}

// reportLateCheck explains why a container that is up may have no visitors yet.
func (w *healthWatch) reportLateCheck(c dockerengine.Container) {
	if w.checks[runOf(c)].passed && healthOf(c) == container.Starting {
		w.host.Printf("note: container %s passes its health check, but Docker can take %s to run it; until then, a proxy such as Traefik ignores the container",
			c.Name, c.Config.Healthcheck.Interval)
	}
}

func healthCommand(config *container.Config) []string {
	form := config.Healthcheck.Test[0]
	command := config.Healthcheck.Test[1:]
	switch {
	case form != "CMD-SHELL":
		return command
	case len(config.Shell) > 0:
		return slices.Concat(config.Shell, command)
	}
	return slices.Concat([]string{"/bin/sh", "-c"}, command)
}
