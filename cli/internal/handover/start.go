package handover

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

const (
	pollInterval = 100 * time.Millisecond
	// startTimeout limits the wait for a dependency, and for the containers to settle.
	startTimeout = 10 * time.Minute
	// settleTime is how long each container must stay up.
	settleTime = 5 * time.Second
	// maxRestarts allows a service without depends_on to crash until its database is up. Docker's delays
	// between these add up to about 25 seconds.
	maxRestarts = 8
)

// find returns a recorded container, or the one that Compose has replaced it with.
func (h *Host) find(ctx context.Context, entry dockerproject.Container) (dockerengine.Container, error) {
	c, err := h.Engine.Container(ctx, entry.ID)
	if dockerengine.IsNotFound(err) {
		return h.Engine.Container(ctx, entry.Name)
	}
	return c, err
}

// A startingContainer is the state of one container in Start.
type startingContainer struct {
	dockerengine.Container
	unready bool
	started chan struct{} // closed also after a failure
}

// Start restores the restart policies of recorded containers, and starts those that are to run, as
// depends_on orders them. It continues after a failure.
func (h *Host) Start(ctx context.Context, recorded []dockerproject.Container) error {
	var (
		errs       []error
		containers []dockerengine.Container
		byService  = map[string][]*startingContainer{}
	)
	for _, entry := range recorded {
		c, err := h.find(ctx, entry)
		if err != nil {
			if entry.Running || !dockerengine.IsNotFound(err) {
				errs = append(errs, err)
			}
			continue
		}

		errs = append(errs, h.restorePolicy(ctx, c, entry.Restart))
		if !c.State.Running {
			// A container that lacks a network reports that when it starts.
			if err := h.Engine.Reattach(ctx, c); !dockerengine.IsNotFound(err) {
				errs = append(errs, err)
			}
		}
		if entry.Running {
			containers = append(containers, c)
			byService[serviceOf(c)] = append(byService[serviceOf(c)], &startingContainer{Container: c, unready: entry.Unready, started: make(chan struct{})})
		}
	}

	graph := dependencies(containers).Acyclic()
	var mu sync.Mutex
	var starting sync.WaitGroup
	for service, replicas := range byService {
		for _, c := range replicas {
			starting.Go(func() {
				defer close(c.started)
				err := errors.Join(h.awaitDependencies(ctx, graph[service], byService), h.Engine.Start(ctx, c.ID))

				mu.Lock()
				defer mu.Unlock()
				if !c.unready {
					errs = append(errs, err)
				}
			})
		}
	}
	starting.Wait()
	return firstError(errs)
}

func firstError(errs []error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

func (h *Host) restorePolicy(ctx context.Context, c dockerengine.Container, recorded dockerproject.RestartPolicy) error {
	policy := dockerengine.RestartPolicy{Name: container.RestartPolicyMode(recorded.Name), MaximumRetryCount: recorded.MaxRetries}
	if policy.IsNone() || !c.HostConfig.RestartPolicy.IsNone() {
		return nil
	}
	return h.Engine.SetRestartPolicy(ctx, c.ID, policy)
}

func (h *Host) awaitDependencies(ctx context.Context, edges []depgraph.Edge, byService map[string][]*startingContainer) error {
	var errs []error
	for _, edge := range edges {
		for _, dependency := range byService[edge.On] {
			<-dependency.started
			if edge.Condition != depgraph.Started && !dependency.unready {
				errs = append(errs, h.awaitCondition(ctx, dependency.ID, edge.Condition))
			}
		}
	}
	return firstError(errs)
}

func (h *Host) awaitCondition(ctx context.Context, id string, condition depgraph.Condition) error {
	health := h.watchHealth()
	for start := time.Now(); ; {
		c, err := h.Engine.Container(ctx, id)
		if err == nil {
			err = failureOf(c)
		}
		healthy := condition == depgraph.Healthy && health.isUp(ctx, c)
		if err != nil || healthy || !c.State.Running {
			return err
		}

		if time.Since(start) > startTimeout {
			return fmt.Errorf("container %s has not reached the condition %s after %s", c.Name, condition, startTimeout)
		}
		if !client.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

// failureOf returns why a container that was started will not come up, or nil.
func failureOf(c dockerengine.Container) error {
	switch state := c.State; {
	case !state.Running && state.ExitCode != 0:
		return fmt.Errorf("container %s has exited with code %d", c.Name, state.ExitCode)
	case state.Restarting && c.RestartCount >= maxRestarts:
		return fmt.Errorf("container %s keeps exiting with code %d", c.Name, state.ExitCode)
	case state.Running && !state.Restarting && healthOf(c) == container.Unhealthy:
		return fmt.Errorf("container %s is unhealthy", c.Name)
	}
	return nil
}

// Check waits until the containers of Start have been up and healthy for settleTime, or have completed.
func (h *Host) Check(ctx context.Context, recorded []dockerproject.Container) error {
	health := h.watchHealth()
	upSince := map[string]time.Time{} // by runOf
	for start := time.Now(); ; {
		pending := ""
		var checked []dockerengine.Container
		for _, entry := range recorded {
			if !entry.Running || entry.Unready {
				continue
			}
			c, err := h.find(ctx, entry)
			if err == nil {
				err = failureOf(c)
			}
			if err != nil {
				return err
			}

			checked = append(checked, c)
			run := runOf(c)
			if upSince[run].IsZero() {
				upSince[run] = time.Now()
			}
			settled := time.Since(upSince[run]) >= settleTime && health.isUp(ctx, c)
			if c.State.Running && !settled {
				pending = c.Name
			}
		}

		switch {
		case pending == "":
			for _, c := range checked {
				health.reportLateCheck(c)
			}
			return nil
		case time.Since(start) > startTimeout:
			return fmt.Errorf("container %s is not up after %s", pending, startTimeout)
		case !client.Sleep(ctx, 5*pollInterval):
			return ctx.Err()
		}
	}
}
