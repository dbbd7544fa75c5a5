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

func TestCronRunGaps(t *testing.T) {
	t.Parallel()
	at := func(minute int) batch.CronRun {
		return batch.CronRun{At: time.Unix(int64(minute)*60, 0), Job: "job"}
	}
	missed := func(first, last int) batch.CronRun {
		return batch.CronRun{At: at(first).At, To: at(last).At, Missed: last - first + 1}
	}
	for _, c := range []struct {
		name    string
		steps   [][]batch.CronRun // newest run first
		wantGap bool
	}{
		{"consecutive", [][]batch.CronRun{{at(101), at(100)}, {at(102), at(101)}}, false},
		{"one skipped", [][]batch.CronRun{{at(101), at(100)}, {at(103), at(101)}}, true},
		{"gap recorded as missed", [][]batch.CronRun{{at(110), missed(102, 109), at(101)}}, false},
		{"gap partly recorded as missed", [][]batch.CronRun{{at(110), missed(102, 107), at(101)}}, true},
		{"clock set back and corrected", [][]batch.CronRun{{at(101), at(100)}, {at(61), at(101), at(100)}, {at(102), at(62), at(61)}}, false},
		{"clock set back and corrected, one skipped", [][]batch.CronRun{{at(101), at(100)}, {at(61), at(101)}, {at(103), at(61), at(101)}}, true},
	} {
		recorded := recordedMinutes{}
		gap := ""
		for _, runs := range c.steps {
			gap = recorded.findGap(runs)
			if gap != "" {
				break
			}
		}
		if (gap != "") != c.wantGap {
			t.Errorf("%s: gap = %q, want a gap: %t", c.name, gap, c.wantGap)
		}
	}
}

// A container's last output line must reach the table of "skein runs" through its node and the
// leader.
func TestRunsShowsLastOutputLine(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.apply(cronManifest(minutely, "schedule: '* * * * *'"))
		due := time.Now().Truncate(time.Minute).Add(time.Minute)
		time.Sleep(time.Until(due) + 10*time.Second)
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			res, err := p.RolloutHistory(ctx, &skeinv1.RolloutHistoryRequest{Object: &skeinv1.ObjectRef{Kind: "cronjob", Name: minutely}})
			if err != nil {
				return err
			}
			table := res.GetTable()
			if !slices.Equal(table.GetColumns(), batch.CronRunColumns) || len(table.GetRows()) != 1 {
				t.Errorf("got table %v, want one run", table)
				return nil
			}
			got := table.GetRows()[0].GetCells()
			want := []string{due.UTC().Format("2006-01-02 15:04 MST"), fmt.Sprint(minutely, "-", due.Unix()/60), "Complete", got[3], "0", "wrote 3 rows"}
			if !slices.Equal(got, want) || got[3] != "1s" && got[3] != "2s" {
				t.Errorf("got row %q, want %q with a duration of 1s or 2s", got, want)
			}
			return nil
		})
	})
}

// The node loses power around the time that the container exits, either briefly or for longer than
// the lease. Meanwhile, oneActivePodPerSlot checks that no two Pods of the Job are active at once.
func TestJobSucceedsOnceAcrossPowerLoss(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.eventually(time.Minute, "there are three voters", c.settled)
		c.patchNode(c.leader(), `{"spec":{"unschedulable":true}}`)
		runs := program(container.Spec{Args: []string{finishCommand}}).Runs
		moves := map[int]bool{}
		for _, downtime := range []time.Duration{time.Second, 15 * time.Second} {
			for _, offset := range []time.Duration{-100 * time.Millisecond, -time.Millisecond, 0, time.Millisecond, 20 * time.Millisecond, time.Second} {
				name := fmt.Sprint(shards, "-", time.Now().Unix())
				c.apply("apiVersion: batch/v1\nkind: Job\nmetadata: {name: " + name + "}\nspec:\n  backoffLimit: 0" + podTemplate(shards, finishCommand, 1))
				m, start := c.awaitContainer(name)
				if m == nil {
					return
				}
				time.Sleep(time.Until(start.Add(runs + offset)))
				c.PowerOff(m)
				c.advance(downtime)
				c.Start(m)
				var j *batchv1.Job
				if !c.within(time.Minute, name+" has finished and the cluster is healthy", func() string {
					all := decoded[batchv1.Job](c.stores.latest(), object.KindJob)
					j = all[slices.IndexFunc(all, func(j *batchv1.Job) bool { return j.Name == name })]
					return c.settled()
				}) {
					return
				}
				moved := batch.RecordOf(j).Moved
				moves[moved] = true
				if batch.FinishedCondition(j).Type != batchv1.JobComplete || j.Status.Succeeded != 1 || j.Status.Failed != 0 || moved > 1 || offset == time.Second && moved > 0 {
					t.Errorf("powered off for %s, starting %s after the exit: got %d moves and status %+v, want one "+
						"success, no failure and at most one move (none after 1s)", downtime, offset, moved, j.Status)
				}
			}
		}
		if !moves[0] || !moves[1] {
			t.Errorf("got move counts %v, want power cuts both before and after the exit", moves)
		}
	})
}

// awaitContainer waits for a container of a Job and returns its machine and start time.
func (c *Cluster) awaitContainer(job string) (machine *Machine, since time.Time) {
	c.eventually(time.Minute, "a container of "+job+" is running", func() string {
		for _, m := range c.machines {
			for _, s := range m.running() {
				if spec, _ := m.driver.Spec(s.ID); strings.HasPrefix(spec.Sandbox.Name, job+"-") {
					machine = m
					since = s.StartedAt
					return ""
				}
			}
		}
		return "no container is running"
	})
	return machine, since
}
