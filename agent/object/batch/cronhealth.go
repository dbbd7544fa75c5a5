package batch

import (
	"fmt"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
)

// cronJobHealth reports a failed or missed last run, and any run that cannot start or finish.
func cronJobHealth(c *batchv1.CronJob, pods func() []*corev1.Pod) (out kind.Health) {
	if c.DeletionTimestamp != nil {
		return out
	}
	name := "cronjob " + c.Namespace + "/" + c.Name + ": "
	runs := CronRecordOf(c).Runs
	if !Suspended(c) {
		runs = CronRuns(c, time.Now())
		for _, problem := range lastRunProblems(runs) {
			out.Problems = append(out.Problems, name+problem)
		}
	}
	if len(c.Status.Active) == 0 && !slices.ContainsFunc(runs, func(run CronRun) bool { return run.Job != "" && run.State == "" }) {
		return out
	}
	all := pods()
	held, waiting := stalled(all, time.Now())
	if advice := blockedRunAdvice(c, all); advice != "" {
		waiting += "; " + advice
	}
	for _, problem := range []string{held, waiting} {
		if problem != "" {
			out.Problems = append(out.Problems, name+problem)
		}
	}
	return out
}

// lastRunProblems returns a message if the last scheduled time was missed, and another if the last
// scheduled run failed. A failed run is often the cause of a missed one.
func lastRunProblems(runs []CronRun) (out []string) {
	for i := range runs {
		switch run := &runs[i]; {
		case run.ByHand || run.waiting:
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

// blockedRunAdvice returns advice for a run that cannot start and blocks later runs, or "" if there
// is no such run.
func blockedRunAdvice(c *batchv1.CronJob, pods []*corev1.Pod) string {
	if c.Spec.ConcurrencyPolicy == batchv1.ReplaceConcurrent {
		return ""
	}
	for _, ref := range c.Status.Active {
		if _, stuck := NotStarted(ref.Name, pods); stuck != "" {
			return fmt.Sprintf("later runs are waiting for %s: fix the cause or the CronJob's template, or cancel the run "+
				"with \"skein delete %s\"", ref.Name, jobArgs(c.Namespace, ref.Name))
		}
	}
	return ""
}

// stalled returns messages about stuck Pods. held describes the oldest Pod that cannot finish
// because one of its containers keeps running. waiting describes the oldest Pod that cannot run.
// Every run can add another such Pod, so the others are only counted.
func stalled(pods []*corev1.Pod, now time.Time) (held, waiting string) {
	var allHeld, allWaiting []string
	for _, p := range slices.SortedStableFunc(slices.Values(pods), func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) }) {
		if core.PodFinished(p) || p.DeletionTimestamp != nil {
			continue
		}
		if why := lingeringContainer(p, now); why != "" {
			allHeld = append(allHeld, why)
		} else if core.ProblemOf(p).Severity >= core.Unschedulable {
			allWaiting = append(allWaiting, p.Name+": "+core.WhyNotReady(p))
		}
	}
	return summarize(allHeld), summarize(allWaiting)
}

func summarize(problems []string) string {
	switch len(problems) {
	case 0:
		return ""
	case 1:
		return problems[0]
	}
	return fmt.Sprintf("%s (and %s)", problems[0], kind.Count(len(problems)-1, "more Pod"))
}

// cronJobProgress reports the CronJob as ready once the leader has computed the next scheduled
// times. The summary lists those times.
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

// InZone converts times to a CronJob's time zone.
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

func explainCronJob(e *kind.Explanation, c *batchv1.CronJob, facts kind.Facts) {
	s, err := ScheduleOf(c)
	switch {
	case err != nil:
		e.State = e.Object + ": " + err.Error()
	case Suspended(c):
		e.State = e.Object + " is suspended and starts no Jobs"
	case s.Never():
		e.State = e.Object + " has no upcoming runs"
		e.Add("schedule", e.Now, fmt.Sprintf("The CronJob never runs: the schedule %q specifies a date that does not exist", c.Spec.Schedule))
	default:
		e.State = e.Object + " is next due on " + NextText(s.Upcoming(e.Now, 1))
	}
	pods := facts.Pods(c)
	held, waiting := stalled(pods, e.Now)
	if held != "" {
		e.Add("held", e.Now, "A run cannot finish: "+held, sidecarAdvice)
	}
	if waiting != "" {
		var lines []string
		if advice := blockedRunAdvice(c, pods); advice != "" {
			lines = append(lines, "The "+advice+".")
		}
		e.Add("waiting", e.Now, "A run is stuck: "+waiting, lines...)
	}
	explainLost(e, pods)
	core.ExplainNodes(e, pods, facts)
	for _, run := range CronRuns(c, e.Now) {
		switch {
		case run.waiting:
			e.Add("put-off", run.At, "The run for "+formatTime(c, run.At)+" is waiting: concurrencyPolicy is Forbid, so "+run.Why)
		case run.Missed > 0:
			at := run.At
			if run.Missed > 1 {
				at = run.To
			}
			text := run.missedText()
			e.Add("missed", at, strings.ToUpper(text[:1])+text[1:])
		case run.State == string(batchv1.JobFailed):
			explainFailedRun(e, &run, facts.Owned(c, "Job"))
		}
	}
	if len(e.Findings) == 0 {
		e.Add("fine", e.Now, "No problems found.")
	}
}

// explainFailedRun explains why a run failed. It refers the user to the run's Job if that Job is
// still in jobs.
func explainFailedRun(e *kind.Explanation, run *CronRun, jobs []kind.Object) {
	title := "Job " + run.Job + " failed"
	if run.hasExit() {
		title += fmt.Sprintf(" with exit code %d", run.Exit)
	}
	var lines []string
	if slices.ContainsFunc(jobs, func(j kind.Object) bool { return run.Matches(j.(*batchv1.Job)) }) {
		lines = append(lines, fmt.Sprintf(`Run "skein explain job/%s" for details.`, run.Job))
	}
	e.Add("failed", run.At, title+": "+run.Output, lines...)
}
