package agenttest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
)

// Names of the CronJobs.
const (
	minutely = "minutely"
	nightly  = "nightly" // runs at 02:00 and 02:59 Berlin time, in the hour that is skipped or repeated
)

// A dstChange is a daylight saving time transition in Berlin.
type dstChange struct {
	due     time.Time // when nightly must run: at the transition or a minute before it
	earlier time.Time // the only other run that a node can start if its clock is off by an hour
}

var (
	toSummer = dstChange{due: time.Date(2027, 3, 28, 1, 0, 0, 0, time.UTC)} // 02:00 and 02:59 share one run, after the skipped hour
	toWinter = dstChange{due: time.Date(2026, 10, 25, 0, 59, 0, 0, time.UTC), earlier: time.Date(2026, 10, 25, 0, 0, 0, 0, time.UTC)}
)

// awaitDSTChange advances the virtual clock to shortly before a transition, so that the transition
// happens during the faults. For one seed in three, it leaves the clock alone and returns the zero
// value. It must be the first call in the synctest bubble.
func awaitDSTChange(seed uint64) dstChange {
	change := []dstChange{{}, toSummer, toWinter}[seed%3]
	if !change.due.IsZero() {
		before := time.Duration(20+rand.New(rand.NewPCG(seed, 2)).IntN(60)) * time.Second
		time.Sleep(time.Until(change.due) - before)
	}
	return change
}

func cronManifest(name, schedule string) string {
	return "apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: " + name + "}\nspec:\n  " + schedule + "\n  successfulJobsHistoryLimit: 1\n  jobTemplate:\n    spec:" +
		strings.ReplaceAll(podTemplate(name, finishCommand, 1), "\n", "\n    ")
}

func cronManifests() string {
	return cronManifest(minutely, "schedule: '* * * * *'") + "\n---\n" + cronManifest(nightly, "schedule: '0,59 2 * * *'\n  timeZone: Europe/Berlin")
}

// firesOnce returns a check that, however the clocks jump, each scheduled time of a CronJob creates
// at most one Job, no time is skipped without a record, and daylight saving time adds no runs.
func firesOnce() check {
	jobs := map[string]types.UID{} // by CronJob and time
	recorded := recordedMinutes{}
	return func(c *Cluster) {
		store := c.stores.latest()
		if store == nil {
			return
		}
		for _, j := range decoded[batchv1.Job](store, object.KindJob) {
			at := j.Annotations[batch.AnnotationScheduledAt]
			if at == "" {
				continue
			}
			key := j.Spec.Template.Labels["app"] + " at " + at
			if uid, known := jobs[key]; known && uid != j.UID {
				c.fail("the run of %s has a second Job, %s", key, j.Name)
			}
			jobs[key] = j.UID
		}
		for _, cron := range decoded[batchv1.CronJob](store, object.KindCronJob) {
			reason := ""
			runs := batch.CronRecordOf(cron).Runs
			switch {
			case cron.Name == minutely:
				reason = recorded.findGap(runs)
			case cron.Name == nightly && !c.dst.due.IsZero():
				reason = c.dst.unexpectedRun(runs)
			}
			if reason != "" {
				c.fail("%s: %s", cron.Name, reason)
			}
		}
	}
}

// unexpectedRun describes a run of nightly at a time that is not in its schedule, or returns "".
func (change dstChange) unexpectedRun(runs []batch.CronRun) string {
	for _, run := range runs {
		if !run.At.Equal(change.due) && !run.At.Equal(change.earlier) {
			return fmt.Sprintf("got a run scheduled for %s, want %s", run.At.UTC(), change.due)
		}
	}
	return ""
}

// recordedMinutes is the set of minutes that have ever appeared in the run history of the minutely
// CronJob.
type recordedMinutes map[int64]bool

// findGap describes minutes that are missing from runs, or returns "" if there are none. runs is
// ordered newest first. Minutes that were recorded before a clock was set back are not missing:
// they do not run again once the clock is corrected.
func (t recordedMinutes) findGap(runs []batch.CronRun) string {
	for i, run := range slices.Backward(runs) {
		minute := run.At.Unix() / 60
		if last := i == len(runs)-1; !last && !t[minute] && !t[minute-1] && run.At.After(lastTime(runs[i+1])) {
			return fmt.Sprintf("the run history has a gap between %s and %s", lastTime(runs[i+1]).Format(time.TimeOnly), run.At.Format(time.TimeOnly))
		}
		for ; minute <= lastTime(run).Unix()/60; minute++ {
			t[minute] = true
		}
	}
	return ""
}

// lastTime returns the last scheduled time that a run history entry covers.
func lastTime(run batch.CronRun) time.Time {
	if run.To.IsZero() {
		return run.At
	}
	return run.To
}

// cronSettled returns "" once each CronJob has run for its most recent scheduled time and all Jobs
// have finished. It uses the leader's clock, which may still be wrong.
func (c *Cluster) cronSettled() string {
	lead := c.leader()
	if lead == nil {
		return "there is no leader"
	}
	store := lead.proc.current().Consensus().Store()
	now := lead.now()
	for _, cron := range decoded[batchv1.CronJob](store, object.KindCronJob) {
		want := now.Truncate(time.Minute)
		r := batch.CronRecordOf(cron)
		if cron.Name == nightly {
			want = c.dst.due
		}
		waiting := r.Done.After(now) && r.Done.Sub(now) <= 10*time.Minute // the clock was set back slightly
		if waiting || want.After(now) || !want.After(cron.CreationTimestamp.Time) && cron.Name == nightly {
			continue
		}
		if !slices.ContainsFunc(r.Runs, func(run batch.CronRun) bool { return run.Job != "" && run.At.Equal(want) }) {
			return fmt.Sprintf("%s has no run scheduled for %s, and the time is %s: %+v", cron.Name, want.UTC(), now.UTC(), r)
		}
	}
	for _, j := range decoded[batchv1.Job](store, object.KindJob) {
		if batch.FinishedCondition(j).Type == "" {
			return fmt.Sprintf("Job %s has not finished: %+v", j.Name, j.Status)
		}
	}
	return ""
}
