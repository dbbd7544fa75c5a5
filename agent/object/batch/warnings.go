package batch

import (
	"fmt"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schedule"
)

// warnExpired warns if a Job with the same name already ran and was deleted when its TTL expired. A
// user who applies the same file again may not intend to rerun the Job.
func warnExpired(j *batchv1.Job, earlier []*corev1.Event) []string {
	var last *corev1.Event
	for _, e := range earlier {
		if e.Reason == ReasonExpired && (last == nil || core.LastSeen(e).After(core.LastSeen(last))) {
			last = e
		}
	}
	if last == nil {
		return nil
	}
	return []string{"job/" + j.Name + " will run again: " + last.Message}
}

// warnMisleadingSteps warns about step values that look like regular intervals but are not, because
// each field restarts at its first value.
func warnMisleadingSteps(c *batchv1.CronJob) (out []string) {
	for _, text := range schedule.Misleading(c.Spec.Schedule) {
		out = append(out, "cronjob/"+c.Name+": "+text)
	}
	return out
}

// warnNeverDue warns about a schedule that is never due. It is common on a suspended CronJob that
// only serves as a template for "create job --from".
func warnNeverDue(c *batchv1.CronJob) []string {
	if s, err := ScheduleOf(c); err != nil || !s.Never() || Suspended(c) {
		return nil
	}
	return []string{fmt.Sprintf("cronjob/%s will never run: the schedule %q specifies a date that does not exist", c.Name, c.Spec.Schedule)}
}

func warnCronJobChanged(c, old *batchv1.CronJob, now time.Time) ([]string, error) {
	out, err := warnResumed(c, old, now)
	if c.Spec.Schedule != old.Spec.Schedule {
		out = append(out, warnMisleadingSteps(c)...)
	}
	if c.Spec.Schedule != old.Spec.Schedule || Suspended(old) {
		out = append(out, warnNeverDue(c)...)
	}
	return out, err
}

// previewCronJob lists the next scheduled times of a CronJob that is not stored yet.
func previewCronJob(c *batchv1.CronJob, now time.Time) string {
	s, err := ScheduleOf(c)
	if err != nil || Suspended(c) || s.Never() {
		return ""
	}
	return "cronjob/" + c.Name + " would run next " + NextText(s.Upcoming(now, 3))
}

// warnResumed warns that a resumed CronJob immediately starts the run for its most recent missed
// time.
func warnResumed(c, old *batchv1.CronJob, now time.Time) ([]string, error) {
	if Suspended(c) || !Suspended(old) {
		return nil, nil
	}
	r := CronRecordOf(old)
	schedule, err := ScheduleOf(c)
	if err != nil {
		return nil, err
	}
	if r.Schedule != ScheduleText(c) { // a new schedule takes effect from now
		return nil, nil
	}
	last, missed := schedule.Passed(r.Done, now, MaxMissed)
	if missed == 0 || TooLate(c, last, now) {
		return nil, nil
	}
	return []string{fmt.Sprintf("cronjob/%s will start the run for %s immediately: %s passed while it was suspended. Set "+
		"startingDeadlineSeconds to skip missed runs",
		c.Name, last.Format("2006-01-02 15:04"), kind.Count(missed, "scheduled time"))}, nil
}
