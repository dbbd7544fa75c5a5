package releases

import (
	"context"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/applyhint"
)

const (
	// startInterval is how often the ports of starting services are checked.
	startInterval = 200 * time.Millisecond
	pageTimeout   = 45 * time.Second
	nodeTimeout   = 3 * time.Second
	// crashMargin is how much longer than a crashed version the earlier one is watched.
	crashMargin = time.Second
	// maxRunPolls limits the wait for the end of the run once the earlier version is up.
	maxRunPolls = 10
)

// judgeNew follows the start of the new version, and records the verdict.
func (r *trialRunner) judgeNew(ctx context.Context, h *history.Copy) (time.Duration, error) {
	result, err := r.judgeVersion(ctx, h, h.Trial.Settle)
	if err != nil {
		return 0, err
	}
	if failure := h.Run.Failure(); failure != nil {
		result = judge.Result{Verdict: release.VerdictFailed, Service: failure.Service, Reason: failure.Message}
	}

	switch result.Verdict {
	case "":
		return nextCheck(result), nil
	case release.VerdictPassed:
		return startInterval, r.pass(ctx, h)
	default:
		return 0, r.fail(ctx, result)
	}
}

func nextCheck(result judge.Result) time.Duration {
	if result.Left > 0 {
		return min(result.Left, activeInterval)
	}
	return startInterval
}

// pass opens the project, once the run has also deleted the obsolete objects.
func (r *trialRunner) pass(ctx context.Context, h *history.Copy) error {
	if h.Run.Active() {
		if time.Since(r.phase.start) >= h.Trial.Deadline+2*h.Trial.Settle {
			return r.abort(ctx, "the release is still "+h.Run.Activity())
		}
		return nil
	}

	return r.change(ctx, func(h *history.Copy) error {
		if h.Run.Outcome() != release.Succeeded {
			return nil
		}
		if !r.hasWayBack(h) {
			h.Trial.Warnings = append(h.Trial.Warnings, "the snapshot was lost during the trial, so an undo cannot include the data")
		}
		h.Trial.Verdict = release.VerdictPassed
		trial.End(h.History, r.term.Now())
		return nil
	})
}

func (r *trialRunner) fail(ctx context.Context, result judge.Result) error {
	var log []string
	if result.Service != "" {
		limited, cancel := context.WithTimeout(ctx, nodeTimeout)
		defer cancel()
		log = r.cfg.Inspector().LastLog(limited, r.key.Namespace, result.Service)
	}

	return r.change(ctx, func(h *history.Copy) error {
		h.Trial.Log = log
		h.Trial.CrashedAfter = result.CrashedAfter
		problem := &release.Problem{Cause: release.CauseFailed, Service: result.Service, Message: plan.Clip(result.Reason)}
		return r.rejectTrial(h, result.Verdict, problem)
	})
}

// judgeEarlier follows the start of the earlier version, and opens the project whatever the result. If
// that version fails too, it may need the internet, so it gets a second start with outgoing traffic.
func (r *trialRunner) judgeEarlier(ctx context.Context, h *history.Copy) (time.Duration, error) {
	t := h.Trial
	if t.Retried && r.phase.judge == nil {
		if err := r.restartFailed(ctx, h); err != nil {
			return 0, err
		}
	}

	var settle time.Duration
	if t.CrashedAfter > 0 && !t.Retried {
		settle = min(t.CrashedAfter+crashMargin, t.Settle)
	}
	result, err := r.judgeVersion(ctx, h, settle)
	if err != nil {
		return 0, err
	}
	if halt := h.Run.Halt; halt != nil {
		result = judge.Result{Verdict: release.VerdictAborted, Reason: halt.Message}
	}
	if result.Verdict == "" {
		return nextCheck(result), nil
	}

	// The run needs one more step. After the trial, it would apply its own, slower checks.
	if result.Verdict == release.VerdictPassed && h.Run.Active() && r.phase.runPolls < maxRunPolls {
		r.phase.runPolls++
		return startInterval, nil
	}

	return 0, r.change(ctx, func(h *history.Copy) error {
		r.recordRecovery(h, result)
		return nil
	})
}

func (r *trialRunner) recordRecovery(h *history.Copy, result judge.Result) {
	t := h.Trial
	if result.Verdict == release.VerdictFailed && !t.Retried {
		t.Retried = true
		t.Up = slices.DeleteFunc(t.Up, func(service string) bool { return service == result.Service })
		if t.Verdict == release.VerdictFailed {
			t.Verdict = release.VerdictInconclusive
			t.Problem.Message = plan.Clip("the project cannot be tried, because the earlier version also fails while it is closed: " + result.Reason)
			t.Problem.Hint = "it may need the internet or another project to start; to update it without a trial, " + applyhint.Run(h.Namespace, "--pull")
		}
		return
	}

	if result.Verdict != release.VerdictPassed {
		t.Warnings = append(t.Warnings, plan.Clip("the earlier version is not ready: "+result.Reason))
	}
	trial.End(h.History, r.term.Now())
}

// restartFailed replaces the Pods of the services that are not up. They may be backing off, or may never
// restart by themselves.
func (r *trialRunner) restartFailed(ctx context.Context, h *history.Copy) error {
	_ = r.call(ctx, confirmTimeout, r.cfg.Closures().Confirm) // a node that lags only makes the start fail again

	services, err := r.observer.TrialServices(h.History, h.Trial.Baseline.Ports)
	if err != nil {
		return err
	}
	failed := map[string]bool{}
	for _, s := range services {
		failed[s.Name] = !s.Up() || !slices.Contains(h.Trial.Up, s.Name)
	}

	_, err = r.writer.StopPods(ctx, "to start it again with outgoing traffic", func() []*cache.Pod {
		return slices.DeleteFunc(r.projectPods(), func(pod *cache.Pod) bool { return !failed[pod.Labels[release.LabelService]] })
	})
	return err
}

// judgeVersion observes the project once, and lets the run start the dependents of the services that are up.
func (r *trialRunner) judgeVersion(ctx context.Context, h *history.Copy, settle time.Duration) (judge.Result, error) {
	t := h.Trial
	if r.phase.judge == nil {
		r.phase.judge = judge.New(judge.Rules{Settle: settle, Deadline: t.Deadline, ErrorTime: t.Settle, Pages: t.Baseline.Pages})
	}

	seen, err := r.observeVersion(ctx, h)
	if err != nil {
		return judge.Result{}, err
	}
	result := r.phase.judge.Observe(seen)
	if err := r.replacePods(ctx, result.Replace); err != nil {
		return result, err
	}

	up := slices.Clone(t.Up)
	for _, s := range seen.Services {
		if s.Up() && !slices.Contains(up, s.Name) {
			up = append(up, s.Name)
		}
	}
	waiting := shownWait(t, seen, result)
	if len(up) == len(t.Up) && waiting == t.Waiting {
		return result, nil
	}
	return result, r.edit(ctx, func(t *release.Trial) {
		t.Up = up
		t.Waiting = waiting
	})
}

func (r *trialRunner) replacePods(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	_, err := r.writer.StopPods(ctx, "to start it again, now that the other services are up", func() []*cache.Pod {
		return slices.DeleteFunc(r.projectPods(), func(pod *cache.Pod) bool { return !slices.Contains(names, pod.Key.Name) })
	})
	return err
}

// detailDelay is how long a start may take before the trial shows why each service is not up.
const detailDelay = 20 * time.Second

// shownWait returns the next value of Trial.Waiting. A starting Pod has many reasons in quick succession.
func shownWait(t *release.Trial, seen judge.Observation, result judge.Result) string {
	switch {
	case result.Verdict != "":
		return t.Waiting
	case result.Left > 0 && t.Undecided():
		return "the new version has started; " + result.Reason
	case result.Left > 0:
		return "the earlier version has started again; " + result.Reason
	case judge.AllUp(seen.Services), seen.Elapsed >= detailDelay:
		return plan.Clip(result.Reason)
	case result.Service != "":
		return "waiting for service " + result.Service
	}
	return t.Waiting
}

func (r *trialRunner) observeVersion(ctx context.Context, h *history.Copy) (seen judge.Observation, err error) {
	ports, callErr := r.ports(ctx)
	seen.Services, err = r.observer.TrialServices(h.History, ports)
	if err != nil {
		return seen, err
	}

	// A slow front page must not count toward the settling time, because no restart shows meanwhile.
	seen.Elapsed = time.Since(r.phase.start)
	if callErr == nil && judge.AllUp(seen.Services) {
		seen.Pages, callErr = r.pages(ctx, &h.Trial.Baseline)
	}
	if callErr != nil {
		seen.Incomplete = "cannot examine the services: " + callErr.Error()
	}
	return seen, nil
}

func (r *trialRunner) ports(ctx context.Context) (ports map[string][]int32, err error) {
	err = r.call(ctx, nodeTimeout, func(ctx context.Context, namespace string) (err error) {
		ports, err = r.cfg.Inspector().Ports(ctx, namespace)
		return err
	})
	return ports, err
}

func (r *trialRunner) pages(ctx context.Context, baseline *release.Inspection) (pages []release.Page, err error) {
	err = r.call(ctx, pageTimeout, func(ctx context.Context, namespace string) (err error) {
		pages, err = r.cfg.Inspector().Pages(ctx, namespace, baseline)
		return err
	})
	return pages, err
}
