package batch

import (
	"fmt"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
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
	if d := c.Spec.StartingDeadlineSeconds; missed == 0 || d != nil && now.Sub(last) > time.Duration(*d)*time.Second {
		return nil, nil
	}
	return []string{fmt.Sprintf("cronjob/%s starts at once, for %s: %s passed while it was suspended. With startingDeadlineSeconds old times are left out",
		c.Name, last.Format("2006-01-02 15:04"), kind.Count(missed, "time"))}, nil
}
