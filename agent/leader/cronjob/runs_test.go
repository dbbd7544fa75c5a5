package cronjob

import (
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
)

func minutely(policy batchv1.ConcurrencyPolicy) func(*batchv1.CronJob) {
	return func(c *batchv1.CronJob) {
		c.Spec.Schedule = "* * * * *"
		c.Spec.ConcurrencyPolicy = policy
	}
}

func TestRunsWithSameNameRecordedSeparately(t *testing.T) {
	s := newFixture(t, "2026-12-21 12:00:00", every("@daily"))
	create := func(uid types.UID) {
		for _, r := range s.jobs() {
			s.apply(object.Delete(object.KeyOf(r.job), r.version))
		}
		s.started["now"] = s.now
		s.put(&batchv1.Job{ObjectMeta: metav1.ObjectMeta{
			Name: "now", Namespace: "default", UID: uid, CreationTimestamp: controller.Stamp(s.now),
			Annotations: map[string]string{batch.AnnotationInstantiate: "manual", batch.AnnotationCronJob: "b"},
		}}, 0)
	}
	create("succeeds")
	s.sync()
	s.end(s.jobs()[0], batchv1.JobComplete)
	s.sync()
	create("is deleted")
	s.sync()
	create("fails before the next sync")
	s.end(s.jobs()[0], batchv1.JobFailed)
	s.sync()
	const row = "2026-12-21 12:00 UTC now "
	s.wantRuns(row+"Failed 0s - wrote 3 rows", row+"Deleted - - -", row+"Complete 0s 0 wrote 3 rows")
}

func TestPostponedRunWaitsUntilDeadline(t *testing.T) {
	s := newFixture(t, "2026-12-21 11:59:30", minutely(batchv1.ForbidConcurrent))
	s.runTime = time.Hour
	s.advance("2026-12-21 12:02:20")
	s.wantRuns("2026-12-21 12:02 UTC - Waiting - - it starts once b-29964240 has finished",
		"2026-12-21 12:01 UTC - Missed - - b-29964240 was still running", "2026-12-21 12:00 UTC b-29964240 Running 2m20s - -")
	s.edit(func(c *batchv1.CronJob) { c.Spec.StartingDeadlineSeconds = new(int64(10)) })
	s.wantRuns("2026-12-21 12:01 UTC - Missed - - 2 times until 2026-12-21 12:02 UTC: b-29964240 was still running", "2026-12-21 12:00 UTC b-29964240 Running 2m20s - -")
}

func TestTemplateFixReplacesOnlyStuckJobs(t *testing.T) {
	const replaced = "2026-12-21 12:00 UTC b-29964240 Deleted - - replaced because it could not start and the template has changed"
	for name, tt := range map[string]struct {
		policy batchv1.ConcurrencyPolicy
		stuck  bool
		want   []string
	}{
		"postponed run starts immediately": {batchv1.ForbidConcurrent, true, []string{
			"2026-12-21 12:02 UTC - Waiting - - it starts once b-29964241 has finished", "2026-12-21 12:01 UTC b-29964241 Running 50s - -", replaced,
		}},
		"otherwise the next run starts": {batchv1.AllowConcurrent, true, []string{
			"2026-12-21 12:02 UTC b-29964242 Running 10s - -", "2026-12-21 12:01 UTC - Missed - - b-29964240 had not started", replaced,
		}},
		"running Job is kept": {batchv1.ForbidConcurrent, false, []string{
			"2026-12-21 12:02 UTC - Waiting - - it starts once b-29964240 has finished", "2026-12-21 12:01 UTC - Missed - - b-29964240 was still running",
			"2026-12-21 12:00 UTC b-29964240 Running 2m10s - -",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newFixture(t, "2026-12-21 11:59:30", minutely(tt.policy))
			s.stuck = tt.stuck
			s.runTime = time.Hour
			s.advance("2026-12-21 12:01:20")
			s.edit(func(c *batchv1.CronJob) { c.Spec.JobTemplate.Spec.Template.Spec.Containers[0].Image = "mended" })
			s.advance("2026-12-21 12:02:10")
			s.wantRuns(tt.want...)
		})
	}
}

func TestLateRunNotBlamedOnMissingLeader(t *testing.T) {
	s := newFixture(t, "2026-12-21 11:59:30", func(c *batchv1.CronJob) {
		c.Spec.Schedule = "0 * * * *"
		c.Spec.StartingDeadlineSeconds = new(int64(10))
	})
	s.now = at(t, "2026-12-21 12:00:20")
	s.leaderAge = time.Hour
	s.sync()
	s.wantRuns("2026-12-21 12:00 UTC - Missed - - startingDeadlineSeconds (10) was exceeded")
}

func TestOldestJobDeletedForQuota(t *testing.T) {
	s := newFixture(t, "2026-12-21 11:59:30", minutely(batchv1.AllowConcurrent))
	s.quota = 2
	s.advance("2026-12-21 12:02:30")
	const end = " Complete 20s 0 wrote 3 rows"
	s.wantRuns("2026-12-21 12:02 UTC b-29964242"+end, "2026-12-21 12:01 UTC b-29964241"+end, "2026-12-21 12:00 UTC b-29964240"+end)
	if s.isTaken("default", "b-29964240") || len(s.jobs()) != 2 {
		t.Errorf("%d Jobs are left, want the last two", len(s.jobs()))
	}
}

func TestPostponedRunUsesFreedQuota(t *testing.T) {
	s := newFixture(t, "2026-12-21 11:59:30", minutely(batchv1.ForbidConcurrent))
	s.quota = 1
	s.runTime = 90 * time.Second
	s.edit(func(c *batchv1.CronJob) { c.Spec.SuccessfulJobsHistoryLimit = new(int32(0)) })
	s.advance("2026-12-21 12:01:40")
	s.want("21 12:00, 21 12:01")
}

func TestStuckJobKeptWithoutKnownTemplateChange(t *testing.T) {
	for name, change := range map[string]func(*fixture){
		"the Job is edited": func(s *fixture) {
			r := s.jobs()[0]
			r.job.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "fast"}
			s.put(r.job, r.version)
		},
		"an older build wrote the record": func(s *fixture) {
			s.edit(func(c *batchv1.CronJob) {
				r := batch.CronRecordOf(c)
				r.Runs[0].SpecHash = ""
				batch.SetCronRecord(c, r)
				c.Spec.JobTemplate.Spec.Template.Spec.Containers[0].Image = "mended"
			})
		},
	} {
		s := newFixture(t, "2026-12-21 11:59:30", minutely(batchv1.ForbidConcurrent))
		s.stuck = true
		s.advance("2026-12-21 12:00:20")
		change(s)
		s.advance("2026-12-21 12:02:10")
		if !s.isTaken("default", "b-29964240") {
			t.Errorf("%s: the Job was replaced", name)
		}
	}
}
