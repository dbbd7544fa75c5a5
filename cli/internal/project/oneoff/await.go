package oneoff

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/jobs"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/depgraph"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// AwaitDependencies returns when the dependencies of the service are met. shown has the names of the Jobs
// whose output the user has already seen.
func (p *Part) AwaitDependencies(ctx context.Context, shown map[string]bool) error {
	if p.opt.NoDeps {
		return nil
	}

	for _, d := range p.Manifest.Project.Dependencies(p.Workload.Service) {
		err := p.await(ctx, d, shown)
		switch {
		case err == nil:
		case !d.Optional || ctx.Err() != nil:
			return err
		default:
			fmt.Fprintf(p.opt.Session.Stderr, "warning: optional dependency %s failed: %s\n", textutil.Sanitize(d.Service), textutil.Sanitize(clierr.From(err).Message))
		}
	}
	return nil
}

// errGoalMet ends the wait for a dependency early.
var errGoalMet = errors.New("the dependency is met")

// podVerdict returns errGoalMet if the Pod satisfies the dependency, another error if the Pod has
// failed to satisfy it, and nil if the outcome is still open. It never returns errGoalMet for the
// condition Healthy. That condition requires all replicas to be ready, so it is left to the
// server-side wait.
func podVerdict(p *corev1.Pod, d compose.Dependency) error {
	status := live.StatusOf(p, d.Container)
	if status == nil || status.ContainerID == "" {
		return nil
	}
	fail := func(format string, args ...any) error {
		return &clierr.Failure{Message: "dependency " + d.Service + " " + fmt.Sprintf(format, args...), Hint: "skein logs " + p.Name, Code: clierr.ExitNotConverged}
	}
	switch exit := status.State.Terminated; {
	case d.Condition == depgraph.Started, d.Condition == depgraph.Completed && exit != nil && exit.ExitCode == 0:
		return errGoalMet
	case exit != nil:
		return fail("exited with code %d", exit.ExitCode)
	}
	for _, c := range p.Status.Conditions {
		if d.Condition == depgraph.Healthy && c.Type == corev1.PodReady && c.Reason == "Unhealthy" {
			return fail("is unhealthy: %s", c.Message)
		}
	}
	return nil
}

// dependencyPoll is the polling interval for the Pods of a dependency.
const dependencyPoll = 250 * time.Millisecond

// await waits until a dependency is met.
//
// The server-side wait reports progress, and ends when the workload converges or fails. await also
// polls the Pods, because that detects sooner that a container has started, exited or become
// unhealthy.
func (p *Part) await(ctx context.Context, d compose.Dependency, shown map[string]bool) error {
	workload := *p.Manifest.Project.Workload(d.On)
	applied := &skeinv1.Applied{Object: live.ObjectRef(p.cluster, workload), Awaitable: true}
	if workload.IsJob() && d.Condition == depgraph.Completed {
		if p.starts(workload.App()) && !shown[workload.Name()] {
			return jobs.Stream(ctx, p.opt, p.cluster, applied)
		}
		return jobs.Await(ctx, p.opt, p.cluster, applied)
	}

	check := func(ctx context.Context) error {
		pods, err := live.List[corev1.Pod](ctx, p.cluster, "pods", compose.PartOf+"="+p.cluster.Namespace+",app="+workload.App())
		if err != nil {
			return nil //nolint:nilerr // the server-side wait reports persistent failures
		}
		for _, pod := range pods {
			if err := podVerdict(&pod, d); err != nil && !p.outdatedPods[pod.Name] && pod.DeletionTimestamp == nil {
				return err
			}
		}
		return nil
	}

	wait, err := p.opt.NewWaiter(p.cluster)
	if err != nil {
		return err
	}
	wait.Disabled = false // --no-wait concerns only the one-off Pod
	if !p.opt.TimeoutSet {
		wait.Timeout += d.Timeout
	}
	ctx, cancel := context.WithTimeout(ctx, wait.Timeout+2*cmdutil.WaitGrace)
	defer cancel()
	converged := make(chan error, 1)
	go func() { converged <- wait.All(ctx, []*skeinv1.Applied{applied}, false) }()

	var verdict, waitErr error
	for done := false; verdict == nil && (!done || waitErr == nil && d.Condition == depgraph.Completed); {
		select {
		case waitErr = <-converged:
			done = true
		case <-time.After(dependencyPoll):
		case <-ctx.Done():
			return &clierr.Failure{Message: "stopped waiting for dependency " + d.Service, Code: clierr.ExitNotConverged}
		}

		verdict = check(ctx)
		if verdict != nil && !done {
			cancel()
			<-converged //nolint:errcheck // the verdict replaces the error of the canceled wait
		}
	}
	switch {
	case errors.Is(verdict, errGoalMet):
		return nil
	case verdict != nil && waitErr == nil:
		return verdict
	}
	return waitErr
}
