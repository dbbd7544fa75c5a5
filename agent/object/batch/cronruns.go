package batch

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object/core"
)

// CronRuns returns a CronJob's runs up to now, newest first. It includes the times missed during a
// suspension, although the leader does not record those until the CronJob resumes. A blocked run is
// returned as waiting rather than missed.
func CronRuns(c *batchv1.CronJob, now time.Time) []CronRun {
	r := CronRecordOf(c)
	if r.Schedule != ScheduleText(c) || Suspended(c) != r.Suspended || !r.Suspended && r.Waits.IsZero() {
		return r.Runs
	}
	s, err := ScheduleOf(c)
	if err != nil {
		return r.Runs
	}
	if r.Suspended {
		if last, n := s.Passed(r.Done, now, MaxMissed); n > 0 {
			r.Miss(s.Next(r.Done), last, n, WhySuspended)
		}
		return r.Runs
	}
	i := slices.IndexFunc(r.Runs, func(run CronRun) bool { return run.Missed > 0 && (run.At.Equal(r.Waits) || run.To.Equal(r.Waits)) })
	if i < 0 || TooLate(c, r.Waits, now) {
		return r.Runs
	}
	r.Unmiss(r.Waits, s.Before(r.Waits))
	before := "the previous run"
	if len(c.Status.Active) > 0 {
		before = c.Status.Active[0].Name
	}
	return slices.Insert(r.Runs, i, CronRun{At: r.Waits, Why: "it starts once " + before + " has finished", waiting: true})
}

// TooLate reports whether startingDeadlineSeconds has elapsed for a scheduled time.
func TooLate(c *batchv1.CronJob, at, now time.Time) bool {
	d := c.Spec.StartingDeadlineSeconds
	return d != nil && now.Sub(at) > time.Duration(*d)*time.Second
}

// NotStarted reports whether a Job has Pods and none of them has started. stuck is why one of those
// Pods cannot start, or "" if all are progressing. pods may include other Jobs' Pods.
func NotStarted(job string, pods []*corev1.Pod) (pending bool, stuck string) {
	for _, p := range pods {
		switch {
		case p.Labels[batchv1.JobNameLabel] != job:
			continue
		case core.Started(p) || core.PodFinished(p):
			return false, ""
		case stuck == "" && core.ProblemOf(p).Severity >= core.Unschedulable:
			stuck = core.WhyNotReady(p)
		}
		pending = true
	}
	return pending, stuck
}

// hasExit reports whether a run finished with an exit code. A failed run has no exit code if it
// never started or was stopped by a deadline or a limit.
func (run *CronRun) hasExit() bool {
	return run.State == string(batchv1.JobComplete) || run.Exit != 0
}

// CronRunColumns are the column headers for [CronRunRows].
var CronRunColumns = []string{"TIME", "JOB", "STATUS", "DURATION", "EXIT", "OUTPUT"}

// CronRunRows returns a CronJob's runs as table rows, with times in the CronJob's time zone. pods
// are the Pods of its Jobs.
func CronRunRows(c *batchv1.CronJob, pods []*corev1.Pod, now time.Time) (rows [][]string) {
	for _, run := range CronRuns(c, now) {
		state := run.State
		took := "-"
		exit := "-"
		output := run.Output
		switch {
		case run.waiting:
			state = "Waiting"
			output = run.Why
		case run.Missed == 1:
			state = "Missed"
			output = run.Why
		case run.Missed > 1:
			state = "Missed"
			output = fmt.Sprintf("%d times until %s: %s", run.Missed, formatTime(c, run.To), run.Why)
		case run.State == "":
			switch pending, stuck := NotStarted(run.Job, pods); {
			case stuck != "":
				state = "Pending"
				output = "its Pod cannot start: " + stuck
			case pending:
				state = "Pending"
				output = "its Pod has not started yet"
			default:
				state = "Running"
				took = duration.HumanDuration(max(0, now.Sub(cmp.Or(run.Began, run.At))))
			}
		case run.State != stateDeleted:
			took = duration.HumanDuration(run.Took)
		}
		if run.hasExit() {
			exit = fmt.Sprint(run.Exit)
		}
		rows = append(rows, []string{formatTime(c, run.At), cmp.Or(run.Job, "-"), state, took, exit, cmp.Or(output, "-")})
	}
	return rows
}

func formatTime(c *batchv1.CronJob, t time.Time) string {
	return InZone(c, []time.Time{t})[0].Format("2006-01-02 15:04 MST")
}
