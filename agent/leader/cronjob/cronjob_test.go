package cronjob_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// runEvery creates a CronJob. The image tag determines how its Pods behave in leadertest.
func runEvery(w *leadertest.World, name, schedule, image string) {
	w.T.Helper()
	c := &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{
		Name: name, Namespace: "default", UID: types.UID("cron-" + name), Generation: 1, CreationTimestamp: metav1.Time{Time: time.Now().Truncate(time.Second)},
	}}
	c.Spec.Schedule = schedule
	c.Spec.ConcurrencyPolicy = batchv1.ReplaceConcurrent
	c.Spec.JobTemplate.Spec.Template.Spec = corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "main", Image: image}}}
	object.Default(c)
	w.Put(c)
}

func cronJob(w *leadertest.World, name string) *batchv1.CronJob {
	w.T.Helper()
	return leadertest.Decode[batchv1.CronJob](w, leadertest.MustGet(w, state.Key{Kind: object.KindCronJob, Namespace: "default", Name: name}))
}

// recordStarts records the creation time of each Job, by name.
func recordStarts(w *leadertest.World) map[string]time.Time {
	starts := map[string]time.Time{}
	w.Watch(func(txn *logv1.Txn) {
		for _, op := range txn.GetOps() {
			if name := op.GetKey().GetName(); op.GetKey().GetKind() == object.KindJob && op.GetPut() != nil && starts[name].IsZero() {
				starts[name] = time.Now()
			}
		}
	})
	return starts
}

func untilNextMinute(less time.Duration) time.Duration {
	now := time.Now()
	return now.Truncate(time.Minute).Add(time.Minute - less).Sub(now)
}

func TestCronJobRunsOnTheMinute(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		starts := recordStarts(w)
		runEvery(w, "good", "* * * * *", "app:works")
		runEvery(w, "bad", "*/2 * * * *", "app:breaks")
		time.Sleep(untilNextMinute(0) + 9*time.Minute + 30*time.Second)
		synctest.Wait()
		if len(starts) < 15 {
			t.Errorf("got %d Jobs in ten minutes, want at least 15", len(starts))
		}
		for name, at := range starts {
			if late := at.Sub(at.Truncate(time.Minute)); late > 50*time.Millisecond {
				t.Errorf("job %s was created %s late", name, late)
			}
		}
		good := cronJob(w, "good")
		jobs := w.Store.List(object.KindJob, "default", "")
		r := batch.CronRecordOf(good)
		if len(r.Runs) != 10 || r.Runs[0].State != "Complete" || good.Status.LastSuccessfulTime == nil || len(good.Status.Active) != 0 {
			t.Errorf("got runs %+v and status %+v, want 10 runs, the last complete, and no active Job", r.Runs, good.Status)
		}
		if last := batch.CronRecordOf(cronJob(w, "bad")).Runs[0]; last.State == "Complete" || last.Missed > 0 {
			t.Errorf("last run of the failing CronJob is %+v, want it neither complete nor missed", last)
		}
		if len(jobs) > 3+1+2 {
			t.Errorf("%d Jobs are kept, want at most 6", len(jobs))
		}
	})
}

// The leader changes before, at and after the full minute, and the leaders' clocks differ.
func TestNoDuplicateRunsAcrossLeaders(t *testing.T) {
	t.Parallel()
	for _, behind := range []time.Duration{0, 90 * time.Second, -3 * time.Second} {
		t.Run(fmt.Sprint("behind by ", behind), func(t *testing.T) {
			leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
				starts := recordStarts(w)
				var skew time.Duration
				w.Configure(func(cfg *leader.Config) {
					cfg.Now = func() time.Time { return time.Now().Add(-skew) }
				})
				runEvery(w, "b", "* * * * *", "app:works")
				for i := range 6 {
					time.Sleep(untilNextMinute(time.Duration(i-3) * 100 * time.Millisecond))
					w.StopLeader()
					if skew == 0 {
						skew = behind
					} else {
						skew = 0
					}
					w.StartLeader()
					time.Sleep(20 * time.Second)
				}
				time.Sleep(5 * time.Minute)
				synctest.Wait()
				r := batch.CronRecordOf(cronJob(w, "b"))
				seen := map[time.Time]bool{}
				for _, run := range r.Runs {
					if run.Job != "" && seen[run.At] {
						t.Errorf("%s ran twice: %+v", run.At, r.Runs)
					}
					seen[run.At] = true
				}
				for name := range starts {
					if strings.Count(name, "-") != 1 {
						t.Errorf("job %s repeats a scheduled time", name)
					}
				}
				if len(starts) < 9 {
					t.Errorf("got %d runs in more than ten minutes, want at least 9: %v", len(starts), starts)
				}
			})
		})
	}
}

func TestCronJobsAreBatched(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		const many = 200
		for i := range many {
			runEvery(w, fmt.Sprint("c", i), "0 * * * *", "app:works")
		}
		w.Settle()
		starts := recordStarts(w)
		txns := 0
		w.Watch(func(txn *logv1.Txn) {
			for _, op := range txn.GetOps() {
				if op.GetKey().GetKind() == object.KindCronJob {
					txns++
					return
				}
			}
		})
		time.Sleep(time.Until(time.Now().Truncate(time.Hour).Add(time.Hour + 2*time.Second)))
		synctest.Wait()
		if len(starts) != many || txns > many/8 {
			t.Errorf("started %d of %d Jobs in %d transactions, want all of them in at most 25", len(starts), many, txns)
		}
	})
}

func TestLeaderDetectsClockSetBack(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		var back atomic.Int64
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) {
			cfg.Now = func() time.Time { return time.Now().Round(0).Add(-time.Duration(back.Load())) }
		})
		w.StartLeader()
		runEvery(w, "b", "* * * * *", "app:works")
		time.Sleep(untilNextMinute(0) + 30*time.Second) // the run has finished, so nothing else triggers a sync
		starts := recordStarts(w)
		back.Store(int64(2 * time.Hour))
		w.Advance(10 * time.Second)
		if got := w.Events("b"); got["ClockWentBack"] != 1 {
			t.Errorf("got events %v, want one ClockWentBack", got)
		}
		w.Advance(2 * time.Minute)
		if len(starts) != 2 {
			t.Errorf("started %v in two minutes, want two Jobs", starts)
		}
	})
}

// All CronJobs are due in the same minute, so their Jobs share a transaction.
func TestCronJobsHonorQuota(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		q := &corev1.ResourceQuota{Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{"count/jobs.batch": resource.MustParse("2")}}}
		q.Name = "team"
		q.Namespace = "default"
		q.UID = "uid-of-team"
		w.Put(q)
		names := []string{"a", "b", "c", "d", "e"}
		for _, name := range names {
			runEvery(w, name, "* * * * *", "app:works")
		}
		starts := recordStarts(w)
		w.Advance(untilNextMinute(0) + 10*time.Second)
		missed := 0
		for _, name := range names {
			if runs := batch.CronRecordOf(cronJob(w, name)).Runs; len(runs) == 1 && runs[0].Missed == 1 && strings.Contains(runs[0].Why, `quota "team"`) {
				missed++
			}
		}
		if len(starts) != 2 || missed != 3 {
			t.Errorf("got %d Jobs and %d runs missed because of the quota, want 2 and 3", len(starts), missed)
		}
		q.Spec.Hard["count/jobs.batch"] = resource.MustParse("7")
		w.Put(q)
		w.Advance(time.Minute)
		if len(starts) != 7 {
			t.Errorf("got %d Jobs after raising the quota, want 7", len(starts))
		}
	})
}

func TestStuckJobReplacedAfterTemplateFix(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		runEvery(w, "b", "* * * * *", "app:missing")
		change := func(image string) {
			c := cronJob(w, "b")
			c.Spec.ConcurrencyPolicy = batchv1.ForbidConcurrent
			c.Spec.JobTemplate.Spec.Template.Spec.Containers[0].Image = image
			w.Put(c)
		}
		change("app:missing")
		w.Advance(untilNextMinute(0) + 80*time.Second)
		if rows := batch.CronRunRows(cronJob(w, "b"), w.Pods(), time.Now()); len(rows) != 2 || rows[0][2] != "Waiting" || rows[1][2] != "Pending" {
			t.Errorf("got runs %q, want Waiting and Pending", rows)
		}
		change("app:works")
		w.Advance(20 * time.Second)
		if rows := batch.CronRunRows(cronJob(w, "b"), w.Pods(), time.Now()); len(rows) != 2 || rows[0][2] != "Complete" || rows[1][2] != "Deleted" {
			t.Errorf("got runs %q, want Complete and Deleted", rows)
		}
	})
}

func TestStartedJobNotReplaced(t *testing.T) {
	t.Parallel()
	for name, interrupt := range map[string]func(w *leadertest.World, job string){
		"Pod deleted": func(w *leadertest.World, _ string) { w.Delete(object.KeyOf(w.OnlyPod())) },
		"suspended and resumed": func(w *leadertest.World, job string) {
			for _, suspend := range []bool{true, false} {
				j := w.Job(job)
				j.Spec.Suspend = &suspend
				w.Put(j)
				w.Advance(5 * time.Second)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
				runEvery(w, "b", "* * * * *", "app:works")
				w.Advance(untilNextMinute(0) + time.Second)
				job := w.OnlyPod().Labels[batchv1.JobNameLabel]
				w.EditNode("n1", func(n *corev1.Node) { n.Spec.Unschedulable = true })
				interrupt(w, job)
				c := cronJob(w, "b")
				c.Spec.ConcurrencyPolicy = batchv1.ForbidConcurrent
				c.Spec.JobTemplate.Spec.Template.Spec.Containers[0].Image = "other:works"
				w.Put(c)
				w.Advance(70 * time.Second)
				if p := w.OnlyPod(); p.Labels[batchv1.JobNameLabel] != job || p.Spec.NodeName != "" {
					t.Errorf("got pod %s on %q, want a pending Pod of %s", p.Name, p.Spec.NodeName, job)
				}
			})
		})
	}
}
