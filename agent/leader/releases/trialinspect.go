package releases

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/checks"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/release"
)

// examine checks that the trial can begin, and records how the running version works.
func (r *trialRunner) examine(ctx context.Context, h *history.Copy) (trial.Result, error) {
	in, err := r.live.Input(h.Namespace)
	if err != nil {
		return trial.Result{}, err
	}
	if reason := cmp.Or(whyUnhealthy(in, h.Trial.Broken), r.whyBusy(ctx, h, in)); reason != "" {
		return trial.Result{Problem: reason}, nil
	}

	baseline, err := r.takeBaseline(ctx, h, in.Live)
	if err != nil {
		return resultOf(fmt.Errorf("cannot examine the running version: %w", err)), nil
	}

	result := trial.Result{Baseline: baseline, Exited: exitedServices(in.Seen)}
	if h.Trial.Broken { // the check may be right although it fails
		expectRepair(h.History, &result.Baseline)
		return result, nil
	}

	result.Refusal = checks.Refusal(&baseline)
	if h.Trial.Unattended { // a user may be repairing the site
		result.Problem = checks.Unresponsive(&baseline)
	}
	return result, nil
}

// whyBusy returns the work that must end before the project stops, or "".
func (r *trialRunner) whyBusy(ctx context.Context, h *history.Copy, in plan.Input) string {
	for _, w := range in.Live.Workloads() {
		if autoscaling.Asleep(w) {
			return "service " + plan.ServiceOf(w) + " is waking up"
		}
		if object.KindOf(w).Name == object.KindJob && !plan.HasEnded(w) {
			return "service " + plan.ServiceOf(w) + " has not finished"
		}
		seen := in.Seen[plan.ServiceOf(w)]
		if seen.Ready && !seen.Available && !h.Trial.Broken { // a crashing service may never get further
			return "service " + plan.ServiceOf(w) + " has only just started"
		}
	}
	for _, pod := range r.projectPods() {
		isTask := pod.OwnerKind == object.KindJob || pod.Owner == ""
		if isTask && pod.Node != "" && !pod.Deleting {
			return "pod " + pod.Key.Name + " is still running"
		}
	}
	return cmp.Or(r.live.ForeignUser(h.Namespace, h.Trial.Claims), r.cfg.TrialVolumes.ReadyForTrial(ctx, h.Namespace, h.Trial.Claims))
}

func (r *trialRunner) checksOf(t *release.Trial) checks.Project {
	return checks.Project{Inspector: r.cfg.Inspector(), Namespace: r.key.Namespace, Check: t.Check, Exposed: t.Exposed}
}

func (r *trialRunner) takeBaseline(ctx context.Context, h *history.Copy, live plan.Objects) (baseline release.Inspection, err error) {
	var desired plan.Objects
	if !h.Trial.Unattended {
		desired, err = r.desiredObjects(ctx, h)
		if err != nil {
			return baseline, err
		}
	}

	err = r.call(ctx, 2*pageTimeout, func(ctx context.Context, _ string) (err error) {
		baseline, err = r.checksOf(h.Trial).Baseline(ctx, live, desired)
		return err
	})
	return baseline, err
}

// judgeVersion shows the judge one observation of the project.
func (r *trialRunner) judgeVersion(ctx context.Context, h *history.Copy, settle time.Duration) (trial.Result, error) {
	if r.phase.judge == nil {
		r.phase.judge = judge.New(judge.TrialRules(h.Namespace, h.Trial, settle))
	}

	seen, err := r.observeVersion(ctx, h)
	if err != nil {
		return trial.Result{}, err
	}
	judgment := r.phase.judge.Observe(seen)
	if judgment.Verdict == release.VerdictPassed {
		r.phase.passes++
	}
	return trial.Result{Seen: seen, Judgment: judgment, Passes: r.phase.passes}, r.startAgain(ctx, h.Namespace, judgment.Replace)
}

func (r *trialRunner) observeVersion(ctx context.Context, h *history.Copy) (seen judge.Observation, err error) {
	t := h.Trial
	services := func(open release.OpenPorts) ([]judge.Service, error) {
		return r.observer.RunServices(h.Run, &t.Baseline, t.Exited, open)
	}

	err = r.call(ctx, pageTimeout, func(ctx context.Context, _ string) (err error) {
		seen, err = r.checksOf(t).Observe(ctx, &t.Baseline, r.phase.start, services)
		return err
	})
	return seen, err
}

func (r *trialRunner) lastLog(ctx context.Context, service string) []string {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	return r.cfg.Inspector().LastLog(ctx, r.key.Namespace, service)
}
