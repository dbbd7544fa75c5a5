package releases

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/releases/checks"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// baselineTimeout is how long a review tries to examine the earlier version.
const baselineTimeout = time.Minute

// failingDelay is how long a version may take to start before its failing check is reported.
const failingDelay = 10 * time.Second

// reviewMemory is what a runner remembers about a release.Review. Another leader judges from the start.
type reviewMemory struct {
	findings plan.Findings
	start    time.Time // of the examination, and then of the judging
	judge    *judge.Judge
}

// inspects reports whether the leader can examine an open project.
func (c *Controller) inspects() bool {
	return c.cfg.Inspector != nil
}

// newReview returns the review of an update or an "apply --trial" that gets no trial.
func newReview(options *skeinv1.TrialOptions, in plan.Input) *release.Review {
	return &release.Review{
		Settle:   cmp.Or(time.Duration(options.GetSettleMs())*time.Millisecond, release.DefaultSettle),
		Deadline: cmp.Or(time.Duration(options.GetDeadlineMs())*time.Millisecond, release.DefaultDeadline),
		Check:    release.PageCheck{Path: options.GetCheckPath(), Text: options.GetCheckText()},
		Exposed:  options.GetExposed(),
		Exited:   exitedServices(in.Seen),
	}
}

func (r *runner) checksOf(review *release.Review) checks.Project {
	return checks.Project{Inspector: r.cfg.Inspector(), Namespace: r.key.Namespace, Check: review.Check, Exposed: review.Exposed}
}

// examineEarlier takes the baseline of a review. It returns the delay until the next step.
func (r *runner) examineEarlier(ctx context.Context, review *release.Review) (time.Duration, error) {
	if r.review.start.IsZero() {
		r.review.start = time.Now()
	}
	h, err := object.ReadHistory(r.term.Store, r.key)
	if err != nil {
		return 0, err
	}
	in, err := r.live.Input(h.Namespace)
	if err != nil {
		return 0, err
	}

	var desired plan.Objects
	if h.Run.Active() && h.Run.ID == r.id && len(h.Run.Updates) == 0 {
		desired, err = r.desiredObjects(ctx, &history.Copy{History: h})
		if err != nil {
			return 0, err
		}
	}

	var problem *release.Problem
	baseline, callErr := r.checksOf(review).Baseline(ctx, in.Live, desired)
	broken := callErr == nil && r.brokenByUpdate(h, in)
	if reason := checks.Unresponsive(&baseline); reason != "" && !broken && len(h.Run.Updates) > 0 {
		callErr = errors.New(reason)
	}

	switch {
	case broken:
		expectRepair(h, &baseline)
	case callErr == nil:
		problem = checks.Refusal(&baseline)
	case time.Since(r.review.start) < baselineTimeout:
		return activeInterval, nil
	default:
		problem = &release.Problem{Message: plan.Clip("cannot examine the running version: " + callErr.Error())}
	}

	r.review.findings = plan.Findings{Baseline: &baseline}
	if problem != nil {
		problem.Cause = release.CauseInterrupted
		r.review.findings = plan.Findings{Verdict: release.VerdictAborted, Problem: problem}
	}
	return 0, nil
}

// judgeUpdate shows the judge one observation of a version that has rolled out. It returns the delay
// until the next step.
func (r *runner) judgeUpdate(ctx context.Context, run *release.Run) (time.Duration, error) {
	review := run.Review
	if r.review.judge == nil {
		r.review.start = time.Now()
		r.review.judge = judge.New(judge.ReviewRules(r.key.Namespace, review))
	}

	seen, err := r.checksOf(review).Observe(ctx, review.Baseline, r.review.start, func(open release.OpenPorts) ([]judge.Service, error) {
		services, err := r.observer.RunServices(run, review.Baseline, review.Exited, open)
		return slices.DeleteFunc(services, func(s judge.Service) bool {
			step := run.Step(s.Name)
			return step.IsJob() || step.Excused // the run itself judges these
		}), err
	})
	if err != nil {
		return 0, err
	}

	result := r.review.judge.Observe(seen)
	if result.Verdict != "" {
		r.review.findings = findingsOf(result)
		return 0, nil
	}

	r.review.findings.Failing = ""
	if result.Failing && seen.Elapsed >= failingDelay {
		r.review.findings.Failing = plan.Clip(result.Reason)
	}
	return activeInterval, r.startAgain(ctx, r.key.Namespace, result.Replace)
}

func findingsOf(result judge.Result) plan.Findings {
	if result.Verdict == release.VerdictPassed {
		return plan.Findings{Verdict: result.Verdict, Remarks: result.Remarks}
	}

	cause := release.CauseInterrupted
	if result.Verdict == release.VerdictFailed {
		cause = release.CauseFailed
	}
	problem := &release.Problem{Cause: cmp.Or(result.Cause, cause), Service: result.Service, Message: plan.Clip(result.Reason), Hint: result.Hint}
	return plan.Findings{Verdict: result.Verdict, Problem: problem}
}

// startAgain replaces the Pods in judge.Result.Replace.
func (c *Controller) startAgain(ctx context.Context, namespace string, pods []string) error {
	if len(pods) == 0 {
		return nil
	}
	_, err := c.writer.StopPods(ctx, "to start it again, now that the other services are up", func() []*cache.Pod {
		return c.live.UnfinishedPods(namespace, func(pod *cache.Pod) bool { return slices.Contains(pods, pod.Key.Name) })
	})
	return err
}
