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
	if i := slices.IndexFunc(runs, func(run CronRun) bool { return !run.ByHand }); i >= 0 && !Suspended(c) {
		switch last := runs[i]; {
		case last.Missed > 0:
			out.Problems = append(out.Problems, name+last.missedText())
		case last.State == string(batchv1.JobFailed):
			out.Problems = append(out.Problems, name+last.Job+" failed: "+last.Output)
		}
	}
	if len(c.Status.Active) == 0 && !slices.ContainsFunc(runs, func(run CronRun) bool { return run.Job != "" && run.State == "" }) {
		return out
	}
	held, waits := stalled(pods(), time.Now())
	for _, problem := range []string{held, waits} {
		if problem != "" {
			out.Problems = append(out.Problems, name+problem)
		}
	}
	return out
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
	default:
		e.State = e.Object + " is due next on " + NextText(s.Upcoming(e.Now, 1))
	}
	pods := from.Pods(c)
	held, waits := stalled(pods, e.Now)
	if held != "" {
		e.Add("held", e.Now, "Why a run does not end: "+held, howToEnd)
	}
	if waits != "" {
		e.Add("waiting", e.Now, "Why a run does not get on: "+waits)
	}
	explainLost(e, pods)
	core.ExplainNodes(e, pods, from)
	for _, run := range CronRuns(c, e.Now) {
		switch {
		case run.Missed > 0:
			at := run.At
			if run.Missed > 1 {
				at = run.To
			}
			e.Add("missed", at, "Why "+run.missedText())
		case run.State == string(batchv1.JobFailed):
			e.Add("failed", run.At, fmt.Sprintf("Why %s failed, with exit code %d: %s", run.Job, run.Exit, run.Output), fmt.Sprintf("See more with \"skein explain job/%s\", as long as it is there.", run.Job))
		}
	}
	if len(e.Matters) == 0 {
		e.Add("fine", e.Now, "Nothing about it wants explaining.")
	}
}
