package dockerguard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

const (
	// stopTimeout is how long a container may take to save its data while it alone runs the project.
	stopTimeout = time.Minute
	// exitInterval is the time between the checks for the exit of a killed container.
	exitInterval = 10 * time.Millisecond
	// failureDelay keeps a daemon that is merely starting from being reported.
	failureDelay = 15 * time.Second
	// reportInterval separates the attempts to reach a leader.
	reportInterval = 2 * time.Second
)

// An action stops one container, and disables its restarts.
type action struct {
	namespace string
	container container
	cancel    func()
	// next is a running container that was seen meanwhile. The action may have begun before its start.
	next *container
}

// A failure is why an action has not succeeded.
type failure struct {
	namespace string
	text      string    // empty unless the container has kept running for failureDelay
	since, at time.Time // of the first and the last attempt
	noDaemon  bool
}

// isDue reports whether the action may be tried again. engine is nil unless a daemon responds.
func (f failure) isDue(engine *dockerengine.Client) bool {
	daemonAppeared := f.noDaemon && engine != nil
	return daemonAppeared || time.Since(f.at) >= pollInterval
}

// enforce acts on all containers of a project. engine is nil unless a daemon responds.
func (g *Guard) enforce(ctx context.Context, engine *dockerengine.Client, p *dockerproject.Project, containers []container) {
	g.mu.Lock()
	for id, f := range g.failures {
		remains := slices.ContainsFunc(containers, func(c container) bool { return c.ID == id && needsAction(engine, c) })
		if f.namespace == p.Namespace && !remains {
			delete(g.failures, id)
			g.reportC.Notify()
		}
	}
	g.mu.Unlock()

	for _, c := range containers {
		g.act(ctx, engine, p, c)
	}
}

func needsAction(engine *dockerengine.Client, c container) bool {
	return c.Running || engine != nil && c.Restart.Restarts()
}

// act starts the action for a container, if it needs one.
func (g *Guard) act(ctx context.Context, engine *dockerengine.Client, p *dockerproject.Project, c container) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if !needsAction(engine, c) {
		return
	}
	if f, failed := g.failures[c.ID]; failed && !f.isDue(engine) {
		return
	}
	if a := g.actions[c.ID]; a != nil {
		if c.Running && !a.container.Running {
			a.next = &c
		}
		return
	}

	actionCtx, cancel := context.WithCancel(ctx)
	a := &action{namespace: p.Namespace, container: c, cancel: cancel}
	g.actions[c.ID] = a
	g.workers.Go(func() {
		defer cancel()
		err := g.carryOut(actionCtx, engine, a)
		if actionCtx.Err() != nil {
			err = nil
		}

		if next := g.finish(a, err); next != nil && ctx.Err() == nil {
			g.act(ctx, engine, p, *next)
		}
		g.sweepC.Notify()
		g.cfg.Wake(p.Namespace)
	})
}

// carryOut stops the container first, because each moment of its run may damage data. A container that
// Docker has stopped does not restart before its policy has changed.
func (g *Guard) carryOut(ctx context.Context, engine *dockerengine.Client, a *action) error {
	p, err := object.DockerProjectOf(g.cfg.Replica.Store(), a.namespace)
	if err != nil || !g.guards(p) {
		return err
	}

	c := a.container
	if c.Running {
		if err := g.stop(ctx, engine, a.namespace, c); err != nil {
			return err
		}
	}
	if engine == nil || !c.Restart.Restarts() {
		return nil
	}

	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err = engine.SetRestartPolicy(limited, c.ID, dockerengine.RestartPolicy{})
	if dockerengine.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}

	c.Running = false
	g.record(a.namespace, &dockerproject.Status{Disabled: []dockerproject.Container{c.Container}})
	return nil
}

// stop stops a container in the way that harms the project's data least.
//
// Beside one of skein's containers, it is killed. A clean shutdown would write a checkpoint or a dump over
// the live data. If it runs alone, it may have the only copy of recent writes, and gets its stop signal.
func (g *Guard) stop(ctx context.Context, engine *dockerengine.Client, namespace string, c container) error {
	if !g.cfg.Host.IsAlive(c.ID, c.pid) {
		return nil // it was observed before an earlier action ended
	}

	g.mu.Lock()
	isStarting := g.starts[namespace] > 0
	g.mu.Unlock()
	stop := dockerproject.Stop{Container: c.Name, At: g.cfg.Now().UTC(), Overlapped: isStarting || g.cfg.Runs(ctx, namespace)}

	var err error
	switch {
	case stop.Overlapped:
		err = g.kill(ctx, engine, c)
	case engine != nil:
		err = g.stopGracefully(ctx, engine, c)
	default:
		return errNoDaemon
	}
	if err != nil {
		return err
	}

	g.log.Warn("stopped a Docker container of a moved project", "container", c.Name, "namespace", namespace, "killed", stop.Overlapped)
	g.record(namespace, &dockerproject.Status{Stops: []dockerproject.Stop{stop}})
	return nil
}

// errNoDaemon keeps a container running while it alone runs the project, and no daemon can stop it properly.
var errNoDaemon = errors.New("the Docker daemon does not respond")

func (g *Guard) stopGracefully(ctx context.Context, engine *dockerengine.Client, c container) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout+callTimeout)
	defer cancel()

	err := engine.Stop(ctx, c.ID, stopTimeout)
	if dockerengine.IsNotFound(err) {
		return nil
	}
	return err
}

// kill does not wait for the daemon. It only calls it to cancel the container's next restart.
func (g *Guard) kill(ctx context.Context, engine *dockerengine.Client, c container) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	if err := g.cfg.Host.Kill(c.ID, c.pid); err != nil {
		return err
	}
	for g.cfg.Host.IsAlive(c.ID, c.pid) {
		select {
		case <-time.After(exitInterval):
		case <-ctx.Done():
			return fmt.Errorf("process %d has not exited after SIGKILL", c.pid)
		}
	}

	if engine != nil && c.Restart.Restarts() {
		_ = engine.Kill(ctx, c.ID, "KILL") // if it restarts after all, it is killed again
	}
	return nil
}

// finish ends an action, and returns its next container.
func (g *Guard) finish(a *action, err error) *container {
	g.mu.Lock()
	defer g.mu.Unlock()

	c := a.container
	delete(g.actions, c.ID)
	before, failedBefore := g.failures[c.ID]
	delete(g.failures, c.ID)
	g.reportC.Notify()
	if err == nil {
		return a.next
	}

	f := failure{namespace: a.namespace, since: time.Now(), at: time.Now(), noDaemon: errors.Is(err, errNoDaemon)}
	if failedBefore {
		f.since = before.since
	} else if !f.noDaemon {
		g.log.Warn("cannot disable a Docker container of a moved project", "container", c.Name, "err", err)
	}
	isLasting := f.at.Sub(f.since) >= failureDelay
	if isLasting && c.Running && g.cfg.Host.IsAlive(c.ID, c.pid) {
		f.text = fmt.Sprintf("its container %s runs in Docker as process %d, and cannot be stopped: %v", c.Name, c.pid, err)
	}
	if a.next == nil {
		g.failures[c.ID] = f
	}
	return a.next
}

// beingStopped returns a container of a namespace that an action is stopping, or "".
func (g *Guard) beingStopped(namespace string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, a := range g.actions {
		c := cmp.Or(a.next, &a.container)
		if a.namespace == namespace && c.Running && g.cfg.Host.IsAlive(c.ID, c.pid) {
			return c.Name
		}
	}
	return ""
}

func (g *Guard) hasFailures() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.failures) > 0
}

// dropUnguarded ends the work on the namespaces that guarded lacks.
func (g *Guard) dropUnguarded(guarded map[string]*dockerproject.Project) {
	g.mu.Lock()
	defer g.mu.Unlock()

	for _, a := range g.actions {
		if guarded[a.namespace] == nil {
			a.cancel()
		}
	}
	maps.DeleteFunc(g.failures, func(_ string, f failure) bool { return guarded[f.namespace] == nil })
}

// record queues an addition to the status of a namespace's record.
func (g *Guard) record(namespace string, addition *dockerproject.Status) {
	g.mu.Lock()
	defer g.mu.Unlock()

	status := cmp.Or(g.unsent[namespace], &dockerproject.Status{})
	status.Add(addition)
	g.unsent[namespace] = status
	g.reportC.Notify()
}

// sendReports delivers the queued additions and the failures, and retries until a leader has them.
func (g *Guard) sendReports(ctx context.Context) {
	var retry <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.reportC:
		case <-retry:
		}

		retry = nil
		projects, _ := object.DockerProjects(g.cfg.Replica.Store()) // readRecords logs the error
		for _, p := range projects {
			if p.Node == g.cfg.Node && !g.sendReport(ctx, p) {
				retry = time.After(reportInterval)
			}
		}
	}
}

func (g *Guard) sendReport(ctx context.Context, p *dockerproject.Project) (ok bool) {
	g.mu.Lock()
	report, hasAdditions := g.unsent[p.Namespace]
	delete(g.unsent, p.Namespace)
	report = cmp.Or(report, &dockerproject.Status{})
	report.Failure = ""
	for _, id := range slices.Sorted(maps.Keys(g.failures)) {
		if f := g.failures[id]; f.namespace == p.Namespace {
			report.Failure = cmp.Or(report.Failure, f.text)
		}
	}
	report.Jobs = g.jobs[p.Namespace]
	if g.jobs == nil {
		report.Jobs = p.Status.Jobs
	}
	g.mu.Unlock()
	if !hasAdditions && report.Failure == p.Status.Failure && slices.Equal(report.Jobs, p.Status.Jobs) {
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if g.cfg.Report(ctx, p.Namespace, report) == nil {
		return true
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	if later := g.unsent[p.Namespace]; later != nil {
		report.Add(later)
	}
	g.unsent[p.Namespace] = report
	return false
}
