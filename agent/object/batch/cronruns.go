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

// CronRuns lists what became of the times of a CronJob up to now, the newest first: those that pass
// while it is suspended are not written down until it goes on, and one that waits is not missed yet.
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
		if last, n := s.Passed(r.Done, now, MostMissed); n > 0 {
			r.Miss(s.Next(r.Done), last, n, WhySuspended)
		}
		return r.Runs
	}
	i := slices.IndexFunc(r.Runs, func(run CronRun) bool { return run.Missed > 0 && (run.At.Equal(r.Waits) || run.To.Equal(r.Waits)) })
	if i < 0 || TooLate(c, r.Waits, now) {
		return r.Runs
	}
	r.Unmiss(r.Waits, s.Before(r.Waits))
	before := "the run before"
	if len(c.Status.Active) > 0 {
		before = c.Status.Active[0].Name
	}
	return slices.Insert(r.Runs, i, CronRun{At: r.Waits, Why: "it starts when " + before + " has ended", waits: true})
}

// TooLate tells whether the startingDeadlineSeconds of a time are over.
func TooLate(c *batchv1.CronJob, at, now time.Time) bool {
	d := c.Spec.StartingDeadlineSeconds
	return d != nil && now.Sub(at) > time.Duration(*d)*time.Second
}

// NotBegun tells whether a Job has Pods and none of them has started. stuck says why one cannot, ""
// where they are on their way. pods may have those of other Jobs among them.
func NotBegun(job string, pods []*corev1.Pod) (is bool, stuck string) {
	for _, p := range pods {
		switch {
		case p.Labels[batchv1.JobNameLabel] != job:
			continue
		case core.Started(p) || core.PodFinished(p):
			return false, ""
		case stuck == "" && core.ProblemOf(p).Severity >= core.Unschedulable:
			stuck = core.WhyNotReady(p)
		}
		is = true
	}
	return is, stuck
}

// hasExit tells whether a run has ended with an exit code. One that failed without has never started,
// or was ended by a deadline or a limit.
func (run *CronRun) hasExit() bool {
	return run.State == string(batchv1.JobComplete) || run.Exit != 0
}

// CronRunColumns are those of [CronRunRows].
var CronRunColumns = []string{"TIME", "JOB", "STATUS", "DURATION", "EXIT", "OUTPUT"}

// CronRunRows are the cells of a table with what became of the times of a CronJob, by its clocks. pods
// are those of its Jobs.
func CronRunRows(c *batchv1.CronJob, pods []*corev1.Pod, now time.Time) (rows [][]string) {
	for _, run := range CronRuns(c, now) {
		state, took, exit, output := run.State, "-", "-", run.Output
		switch {
		case run.waits:
			state, output = "Waiting", run.Why
		case run.Missed == 1:
			state, output = "Missed", run.Why
		case run.Missed > 1:
			state, output = "Missed", fmt.Sprintf("%d times until %s: %s", run.Missed, clockText(c, run.To), run.Why)
		case run.State == "":
			switch is, stuck := NotBegun(run.Job, pods); {
			case stuck != "":
				state, output = "Pending", "its Pod cannot start: "+stuck
			case is:
				state, output = "Pending", "its Pod has not started yet"
			default:
				state, took = "Running", duration.HumanDuration(max(0, now.Sub(cmp.Or(run.Began, run.At))))
			}
		case run.State != stateDeleted:
			took = duration.HumanDuration(run.Took)
		}
		if run.hasExit() {
			exit = fmt.Sprint(run.Exit)
		}
		rows = append(rows, []string{clockText(c, run.At), cmp.Or(run.Job, "-"), state, took, exit, cmp.Or(output, "-")})
	}
	return rows
}

func clockText(c *batchv1.CronJob, t time.Time) string {
	return InZone(c, []time.Time{t})[0].Format("2006-01-02 15:04 MST")
}
