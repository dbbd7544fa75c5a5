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

// Two CronJobs.
const (
	minutely = "minutely"
	nightly  = "nightly" // at 02:00 and 02:59 in Berlin, in the hour that is skipped or comes twice
)

// A night is one in which the clocks of Berlin change.
type night struct {
	due     time.Time // when nightly has to run, at the change or a minute before it
	earlier time.Time // the only other time of it that a clock can reach which is an hour off
}

var (
	toSummer = night{due: time.Date(2027, 3, 28, 1, 0, 0, 0, time.UTC)} // once for both, as the skipped hour is over
	toWinter = night{due: time.Date(2026, 10, 25, 0, 59, 0, 0, time.UTC), earlier: time.Date(2026, 10, 25, 0, 0, 0, 0, time.UTC)}
)

// awaitNight has two of three seeds begin so shortly before a change that it falls among their faults.
// Call it first in a bubble. The night of the others is zero.
func awaitNight(seed uint64) night {
	n := []night{{}, toSummer, toWinter}[seed%3]
	if !n.due.IsZero() {
		before := time.Duration(20+rand.New(rand.NewPCG(seed, 2)).IntN(60)) * time.Second
		time.Sleep(time.Until(n.due) - before)
	}
	return n
}

func cronManifest(name, schedule string) string {
	return "apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: " + name + "}\nspec:\n  " + schedule + "\n  successfulJobsHistoryLimit: 1\n  jobTemplate:\n    spec:" +
		strings.ReplaceAll(podTemplate(name, finishing, 1), "\n", "\n    ")
}

func cronManifests() string {
	return cronManifest(minutely, "schedule: '* * * * *'") + "\n---\n" + cronManifest(nightly, "schedule: '0,59 2 * * *'\n  timeZone: Europe/Berlin")
}

// firesOnce returns a check that each time of a CronJob has one Job at most, however clocks jump, that
// none is passed over without a word, and that summer time adds none.
func firesOnce() check {
	jobs := map[string]types.UID{} // by CronJob and time
	told := told{}
	return func(c *Cluster) {
		store := c.stores.best()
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
				c.fail("%s has a second Job, %s", key, j.Name)
			}
			jobs[key] = j.UID
		}
		for _, cron := range decoded[batchv1.CronJob](store, object.KindCronJob) {
			why, runs := "", batch.CronRecordOf(cron).Runs
			switch {
			case cron.Name == minutely:
				why = told.gap(runs)
			case cron.Name == nightly && !c.night.due.IsZero():
				why = c.night.stray(runs)
			}
			if why != "" {
				c.fail("%s: %s", cron.Name, why)
			}
		}
	}
}

// stray tells of a run of nightly at a time that its schedule does not have.
func (n night) stray(runs []batch.CronRun) string {
	for _, run := range runs {
		if !run.At.Equal(n.due) && !run.At.Equal(n.earlier) {
			return fmt.Sprintf("it was due at %s, want %s", run.At.UTC(), n.due)
		}
	}
	return ""
}

// told has the minutes of which the record of a minutely CronJob has ever told what became of them.
type told map[int64]bool

// gap tells of minutes before one of the runs, the newest first, that had no turn. Those that had it
// before a clock went back have none again once the clock is right.
func (t told) gap(runs []batch.CronRun) string {
	for i, run := range slices.Backward(runs) {
		minute := run.At.Unix() / 60
		if last := i == len(runs)-1; !last && !t[minute] && !t[minute-1] && run.At.After(lastTime(runs[i+1])) {
			return fmt.Sprintf("nothing tells what became of the times between %s and %s", lastTime(runs[i+1]).Format(time.TimeOnly), run.At.Format(time.TimeOnly))
		}
		for ; minute <= lastTime(run).Unix()/60; minute++ {
			t[minute] = true
		}
	}
	return ""
}

// lastTime is the last of the times that a row of a CronJob's record is about.
func lastTime(run batch.CronRun) time.Time {
	if run.To.IsZero() {
		return run.At
	}
	return run.To
}

// cronSettled says "" once the CronJobs have run for the last time that has passed by the leader's
// clock, which may still be wrong, and their Jobs have ended.
func (c *Cluster) cronSettled() string {
	lead := c.leader()
	if lead == nil {
		return "nobody leads"
	}
	store, now := lead.run.current().Consensus().Store(), lead.now()
	for _, cron := range decoded[batchv1.CronJob](store, object.KindCronJob) {
		want, r := now.Truncate(time.Minute), batch.CronRecordOf(cron)
		if cron.Name == nightly {
			want = c.night.due
		}
		waits := r.Done.After(now) && r.Done.Sub(now) <= 10*time.Minute // for a clock that went back a little
		if waits || want.After(now) || !want.After(cron.CreationTimestamp.Time) && cron.Name == nightly {
			continue
		}
		if !slices.ContainsFunc(r.Runs, func(run batch.CronRun) bool { return run.Job != "" && run.At.Equal(want) }) {
			return fmt.Sprintf("%s has no run for %s, and it is %s: %+v", cron.Name, want.UTC(), now.UTC(), r)
		}
	}
	for _, j := range decoded[batchv1.Job](store, object.KindJob) {
		if batch.Ended(j).Type == "" {
			return fmt.Sprintf("job %s has not ended: %+v", j.Name, j.Status)
		}
	}
	return ""
}
