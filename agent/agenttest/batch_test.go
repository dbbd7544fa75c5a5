package agenttest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

func TestGapsInTheRecordOfACronJob(t *testing.T) {
	t.Parallel()
	at := func(minute int) batch.CronRun {
		return batch.CronRun{At: time.Unix(int64(minute)*60, 0), Job: "job"}
	}
	missed := func(first, last int) batch.CronRun {
		return batch.CronRun{At: at(first).At, To: at(last).At, Missed: last - first + 1}
	}
	for _, c := range []struct {
		name  string
		steps [][]batch.CronRun // the newest run first
		found bool
	}{
		{"one after the other", [][]batch.CronRun{{at(101), at(100)}, {at(102), at(101)}}, false},
		{"one is left out", [][]batch.CronRun{{at(101), at(100)}, {at(103), at(101)}}, true},
		{"some are told as missed", [][]batch.CronRun{{at(110), missed(102, 109), at(101)}}, false},
		{"fewer are told as missed", [][]batch.CronRun{{at(110), missed(102, 107), at(101)}}, true},
		{"a clock goes back and is right again", [][]batch.CronRun{{at(101), at(100)}, {at(61), at(101), at(100)}, {at(102), at(62), at(61)}}, false},
		{"a clock goes back, is right again, and one is left out", [][]batch.CronRun{{at(101), at(100)}, {at(61), at(101)}, {at(103), at(61), at(101)}}, true},
	} {
		told, why := told{}, ""
		for _, runs := range c.steps {
			if why = told.gap(runs); why != "" {
				break
			}
		}
		if (why != "") != c.found {
			t.Errorf("%s: %q", c.name, why)
		}
	}
}

// The line goes from the container's output by its node and the leader to the table of "skein runs".
func TestRunsShowsTheLastLineOfARunThatSucceeded(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.apply(cronManifest(minutely, "schedule: '* * * * *'"))
		due := time.Now().Truncate(time.Minute).Add(time.Minute)
		time.Sleep(time.Until(due) + 10*time.Second)
		c.user(func(ctx context.Context, p *person) error {
			res, err := p.RolloutHistory(ctx, &skeinv1.RolloutHistoryRequest{Object: &skeinv1.ObjectRef{Kind: "cronjob", Name: minutely}})
			if err != nil {
				return err
			}
			table := res.GetTable()
			if !slices.Equal(table.GetColumns(), batch.CronRunColumns) || len(table.GetRows()) != 1 {
				t.Errorf("the table is %v, want one run", table)
				return nil
			}
			got := table.GetRows()[0].GetCells()
			want := []string{due.UTC().Format("2006-01-02 15:04 MST"), fmt.Sprint(minutely, "-", due.Unix()/60), "Complete", got[3], "0", "wrote 3 rows"}
			if !slices.Equal(got, want) || got[3] != "1s" && got[3] != "2s" {
				t.Errorf("its row is %q, want %q after 1s or 2s", got, want)
			}
			return nil
		})
	})
}

// The power goes around the moment at which the program ends, for a quick reboot or for longer than
// the lease. Meanwhile oneOfEach looks that no two Pods of the Job act at once.
func TestAJobWhoseNodeDiesAsItEndsSucceedsOnce(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.eventually(time.Minute, "three vote", c.settled)
		c.patchNode(c.leader(), `{"spec":{"unschedulable":true}}`)
		runs, moves := program(container.Spec{Args: []string{finishing}}).Runs, map[int]bool{}
		for _, away := range []time.Duration{time.Second, 15 * time.Second} {
			for _, off := range []time.Duration{-100 * time.Millisecond, -time.Millisecond, 0, time.Millisecond, 20 * time.Millisecond, time.Second} {
				name := fmt.Sprint(shards, "-", time.Now().Unix())
				c.apply("apiVersion: batch/v1\nkind: Job\nmetadata: {name: " + name + "}\nspec:\n  backoffLimit: 0" + podTemplate(shards, finishing, 1))
				m, began := c.awaitContainer(name)
				if m == nil {
					return
				}
				time.Sleep(time.Until(began.Add(runs + off)))
				c.PowerOff(m)
				c.pass(away)
				c.Start(m)
				var j *batchv1.Job
				if !c.within(time.Minute, name+" ends, and all is well", func() string {
					all := decoded[batchv1.Job](c.stores.best(), object.KindJob)
					j = all[slices.IndexFunc(all, func(j *batchv1.Job) bool { return j.Name == name })]
					return c.settled()
				}) {
					return
				}
				moved := batch.RecordOf(j).Moved
				if moves[moved] = true; batch.Ended(j).Type != batchv1.JobComplete || j.Status.Succeeded != 1 || j.Status.Failed != 0 || moved > 1 || off == time.Second && moved > 0 {
					t.Errorf("without power for %s from %s after its end, it was moved %d times, and has the status %+v", away, off, moved, j.Status)
				}
			}
		}
		if !moves[0] || !moves[1] {
			t.Errorf("they were moved %v times, want cuts on both sides of the end", moves)
		}
	})
}

// awaitContainer returns where and since when a container of a Job runs.
func (c *Cluster) awaitContainer(job string) (on *Machine, since time.Time) {
	c.eventually(time.Minute, "a container of "+job+" runs", func() string {
		for _, m := range c.machines {
			for _, s := range m.running() {
				if spec, _ := m.driver.Spec(s.ID); strings.HasPrefix(spec.Sandbox.Name, job+"-") {
					on, since = m, s.StartedAt
					return ""
				}
			}
		}
		return "none does"
	})
	return on, since
}
