package batch

import (
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
)

// cronJobHealth tells of a CronJob whose last run failed or was missed, and of any run that does not
// get on or does not end.
func cronJobHealth(c *batchv1.CronJob, pods func() []*corev1.Pod) (out kind.Health) {
	if c.DeletionTimestamp != nil {
		return out
	}
	name := "cronjob " + c.Namespace + "/" + c.Name + ": "
	runs := CronRecordOf(c).Runs
	if !Suspended(c) {
		runs = CronRuns(c, time.Now())
		for _, problem := range lastTroubles(runs) {
			out.Problems = append(out.Problems, name+problem)
		}
	}
	if len(c.Status.Active) == 0 && !slices.ContainsFunc(runs, func(run CronRun) bool { return run.Job != "" && run.State == "" }) {
		return out
	}
	all := pods()
	held, waits := stalled(all, time.Now())
	if way := wayOut(c, all); way != "" {
		waits += "; " + way
	}
	for _, problem := range []string{held, waits} {
		if problem != "" {
			out.Problems = append(out.Problems, name+problem)
		}
	}
	return out
}

// lastTroubles tells whether the last time was missed, and whether the last scheduled run failed: the
// latter is often the cause of the former.
func lastTroubles(runs []CronRun) (out []string) {
	for i := range runs {
		switch run := &runs[i]; {
		case run.ByHand || run.waits:
		case run.Missed > 0 && len(out) == 0:
			out = append(out, run.missedText())
		case run.Missed > 0:
		case run.State == string(batchv1.JobFailed):
			return append(out, run.Job+" failed: "+run.Output)
		default:
			return out
		}
	}
	return out
}

// wayOut says what to do about a run that cannot begin and holds up those after it, "" if there is none.
func wayOut(c *batchv1.CronJob, pods []*corev1.Pod) string {
	if c.Spec.ConcurrencyPolicy == batchv1.ReplaceConcurrent {
		return ""
	}
	for _, ref := range c.Status.Active {
		if _, stuck := NotBegun(ref.Name, pods); stuck != "" {
			return fmt.Sprintf("later runs wait for %s: mend the cause or the CronJob's template, or give it up with \"skein delete %s\"", ref.Name, jobArgs(c.Namespace, ref.Name))
		}
	}
	return ""
}

// stalled tells of the oldest Pod that a container keeps from ending, and of the oldest that cannot
// run. Each run may leave one more of them, so the others are only counted.
func stalled(pods []*corev1.Pod, now time.Time) (held, waits string) {
	var allHeld, allWaiting []string
	for _, p := range slices.SortedStableFunc(slices.Values(pods), func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) }) {
		if core.PodFinished(p) || p.DeletionTimestamp != nil {
			continue
		}
		if why := heldBy(p, now); why != "" {
			allHeld = append(allHeld, why)
		} else if core.ProblemOf(p).Severity >= core.Unschedulable {
			allWaiting = append(allWaiting, p.Name+": "+core.WhyNotReady(p))
		}
	}
	return firstOf(allHeld), firstOf(allWaiting)
}

func firstOf(problems []string) string {
	switch len(problems) {
	case 0:
		return ""
	case 1:
		return problems[0]
	}
	return fmt.Sprintf("%s (and %s)", problems[0], kind.Count(len(problems)-1, "more Pod"))
}

// cronJobProgress is done once the leader knows when it is due, and says when that is.
func cronJobProgress(c *batchv1.CronJob, _ []*corev1.Pod) kind.Progress {
	r := CronRecordOf(c)
	switch {
	case r.Schedule != ScheduleText(c) || r.Suspended != Suspended(c):
		return kind.Progress{}
	case r.Suspended:
		return kind.Progress{Done: true, Summary: "suspended"}
	case len(r.Next) == 0:
		return kind.Progress{Done: true, Summary: "never due"}
	}
	return kind.Progress{Done: true, Summary: "next " + NextText(InZone(c, r.Next))}
}

// InZone returns times by the clocks of a CronJob.
func InZone(c *batchv1.CronJob, times []time.Time) []time.Time {
	s, err := ScheduleOf(c)
	if err != nil {
		return times
	}
	out := make([]time.Time, len(times))
	for i, t := range times {
		out[i] = s.In(t)
	}
	return out
}

func explainCronJob(e *kind.Explanation, c *batchv1.CronJob, from kind.Facts) {
	s, err := ScheduleOf(c)
	switch {
	case err != nil:
		e.State = e.Object + ": " + err.Error()
	case Suspended(c):
		e.State = e.Object + " is suspended, and starts nothing"
	case s.Never():
		e.State = e.Object + " is never due"
		e.Add("schedule", e.Now, fmt.Sprintf("Why it never runs: the schedule %q names a day that does not exist", c.Spec.Schedule))
	default:
		e.State = e.Object + " is due next on " + NextText(s.Upcoming(e.Now, 1))
	}
	pods := from.Pods(c)
	held, waits := stalled(pods, e.Now)
	if held != "" {
		e.Add("held", e.Now, "Why a run does not end: "+held, howToEnd)
	}
	if waits != "" {
		var lines []string
		if way := wayOut(c, pods); way != "" {
			lines = append(lines, "The "+way+".")
		}
		e.Add("waiting", e.Now, "Why a run does not get on: "+waits, lines...)
	}
	explainLost(e, pods)
	core.ExplainNodes(e, pods, from)
	for _, run := range CronRuns(c, e.Now) {
		switch {
		case run.waits:
			e.Add("put-off", run.At, "Why the run of "+clockText(c, run.At)+" waits: concurrencyPolicy is Forbid, so "+run.Why)
		case run.Missed > 0:
			at := run.At
			if run.Missed > 1 {
				at = run.To
			}
			e.Add("missed", at, "Why "+run.missedText())
		case run.State == string(batchv1.JobFailed):
			explainFailedRun(e, &run, from.Owned(c, "Job"))
		}
	}
	if len(e.Matters) == 0 {
		e.Add("fine", e.Now, "Nothing about it wants explaining.")
	}
}

// explainFailedRun tells why a run failed, and points to its Job if that is still among jobs.
func explainFailedRun(e *kind.Explanation, run *CronRun, jobs []kind.Object) {
	title := "Why " + run.Job + " failed"
	if run.hasExit() {
		title += fmt.Sprintf(", with exit code %d", run.Exit)
	}
	var lines []string
	if slices.ContainsFunc(jobs, func(j kind.Object) bool { return run.IsOf(j.(*batchv1.Job)) }) {
		lines = append(lines, fmt.Sprintf("See more with \"skein explain job/%s\".", run.Job))
	}
	e.Add("failed", run.At, title+": "+run.Output, lines...)
}
