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

// tellExpired says of a new Job that one of its name has run already, and was removed by its time to
// live: whoever applies the same file again may not mean to run it again.
func tellExpired(j *batchv1.Job, earlier []*corev1.Event) []string {
	var last *corev1.Event
	for _, e := range earlier {
		if e.Reason == ReasonExpired && (last == nil || core.LastSeen(e).After(core.LastSeen(last))) {
			last = e
		}
	}
	if last == nil {
		return nil
	}
	return []string{"job/" + j.Name + " runs again: " + last.Message}
}

// tellSteps warns of steps that read as "every so often" and are not: each field counts anew from
// its first number.
func tellSteps(c *batchv1.CronJob) (out []string) {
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
	return []string{fmt.Sprintf("cronjob/%s will never run: the schedule %q names a day that does not exist", c.Name, c.Spec.Schedule)}
}

func tellCronJobChanged(c, was *batchv1.CronJob, now time.Time) ([]string, error) {
	out, err := tellResumed(c, was, now)
	if c.Spec.Schedule != was.Spec.Schedule {
		out = append(out, tellSteps(c)...)
	}
	if c.Spec.Schedule != was.Spec.Schedule || Suspended(was) {
		out = append(out, warnNeverDue(c)...)
	}
	return out, err
}

// previewCronJob names the next times of a CronJob that is not stored yet.
func previewCronJob(c *batchv1.CronJob, now time.Time) string {
	s, err := ScheduleOf(c)
	if err != nil || Suspended(c) || s.Never() {
		return ""
	}
	return "cronjob/" + c.Name + " would run next " + NextText(s.Upcoming(now, 3))
}

// tellResumed says of a CronJob that goes on after it was suspended which run starts at once: that of
// the last time that has passed.
func tellResumed(c, was *batchv1.CronJob, now time.Time) ([]string, error) {
	if Suspended(c) || !Suspended(was) {
		return nil, nil
	}
	r := CronRecordOf(was)
	schedule, err := ScheduleOf(c)
	if err != nil {
		return nil, err
	}
	if r.Schedule != ScheduleText(c) { // a new schedule counts from now
		return nil, nil
	}
	last, missed := schedule.Passed(r.Done, now, MostMissed)
	if missed == 0 || TooLate(c, last, now) {
		return nil, nil
	}
	return []string{fmt.Sprintf("cronjob/%s starts at once, for %s: %s passed while it was suspended. With startingDeadlineSeconds old times are left out",
		c.Name, last.Format("2006-01-02 15:04"), kind.Count(missed, "time"))}, nil
}
