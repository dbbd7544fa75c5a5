package cronjob

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A fixture simulates one CronJob and a leader that syncs it when it is due.
type fixture struct {
	t         *testing.T
	store     *state.Store
	index     uint64
	now       time.Time
	due       time.Time
	stuck     bool // Pods do not start
	quota     int  // maximum number of Jobs; 0 for no limit
	leaderAge time.Duration
	runTime   time.Duration
	events    []controller.Event
	started   map[string]time.Time // start time of each Job, by name
	ran       []string             // scheduled times of the Jobs that ran, in order
}

func newFixture(t *testing.T, now string, edit func(*batchv1.CronJob)) *fixture {
	t.Helper()
	s := &fixture{t: t, store: state.New(), now: at(t, now), runTime: 20 * time.Second, started: map[string]time.Time{}}
	c := &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Name: "b", Namespace: "default", UID: "cron", CreationTimestamp: controller.Stamp(s.now)}}
	c.Spec.JobTemplate.Spec.Template.Spec.Containers = []corev1.Container{{Name: "c", Image: "i"}}
	c.Spec.JobTemplate.Spec.Template.Spec.RestartPolicy = corev1.RestartPolicyNever
	edit(c)
	object.Default(c)
	s.put(c, 0)
	return s
}

func at(t *testing.T, text string) time.Time {
	t.Helper()
	out, err := time.Parse("2006-01-02 15:04:05", text)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (s *fixture) put(obj object.Object, version uint64) {
	s.t.Helper()
	op, err := object.Put(obj, version)
	if err != nil {
		s.t.Fatal(err)
	}
	s.apply(op)
}

func (s *fixture) apply(ops ...*logv1.Op) {
	s.t.Helper()
	s.index++
	if err := s.store.Apply(s.index, &logv1.Txn{Ops: ops}); err != nil {
		s.t.Fatal(err)
	}
}

func (s *fixture) cron() (*batchv1.CronJob, uint64) {
	s.t.Helper()
	row, ok := s.store.Get(state.Key{Kind: object.KindCronJob, Namespace: "default", Name: "b"})
	if !ok {
		s.t.Fatal("CronJob not found")
	}
	c, err := object.Decode[batchv1.CronJob](row)
	if err != nil {
		s.t.Fatal(err)
	}
	return c, row.Version
}

// edit changes the CronJob as a user would.
func (s *fixture) edit(change func(*batchv1.CronJob)) {
	s.t.Helper()
	c, version := s.cron()
	change(c)
	s.put(c, version)
	s.sync()
}

func (s *fixture) jobs() (out []*run) {
	for _, row := range s.store.List(object.KindJob, "default", "") {
		j, err := object.Decode[batchv1.Job](row)
		if err != nil {
			s.t.Fatal(err)
		}
		out = append(out, &run{job: j, version: row.Version, finished: batch.FinishedCondition(j).Type != "", manual: j.Annotations[batch.AnnotationInstantiate] != ""})
	}
	return out
}

func (s *fixture) isTaken(namespace, name string) bool {
	_, taken := s.store.Get(state.Key{Kind: object.KindJob, Namespace: namespace, Name: name})
	return taken
}
func (s *fixture) hasStarted(*batchv1.Job) bool { return !s.stuck }
func (s *fixture) isStuck(*batchv1.Job) bool    { return s.stuck }
func (s *fixture) lastLine(*batchv1.Job) string { return "wrote 3 rows" }

func (s *fixture) overQuota(ops []*logv1.Op) (string, error) {
	n := len(s.jobs())
	for _, op := range ops {
		if op.GetDelete() {
			n--
		} else if op.GetKey().GetKind() == object.KindJob {
			n++
		}
	}
	if s.quota > 0 && n > s.quota {
		return "the quota is full", nil
	}
	return "", nil
}

// plan plans the next step at the given time.
func (s *fixture) plan(now time.Time) *plan {
	s.t.Helper()
	c, version := s.cron()
	n := 0
	p := &plan{cron: c, version: version, jobs: s.jobs(), now: now, env: s, leaderAge: s.leaderAge, uid: func() string { n++; return fmt.Sprintf("uid-%d-%d", s.index, n) }}
	if err := p.decide(); err != nil {
		s.t.Fatal(err)
	}
	return p
}

// sync plans and applies steps until there is nothing left to do.
func (s *fixture) sync() {
	s.t.Helper()
	for i := 0; ; i++ {
		p := s.plan(s.now)
		s.due = p.due
		s.events = append(s.events, p.events...)
		if len(p.ops) == 0 {
			break
		}
		if i == 5 {
			s.t.Fatalf("plan does not converge: %v", p.ops)
		}
		s.apply(p.ops...)
	}
	for _, r := range s.jobs() {
		if _, known := s.started[r.job.Name]; !known && !r.finished && !s.stuck {
			s.started[r.job.Name] = s.now
			if r.job.Annotations[batch.AnnotationExtraRun] != "" && r.job.Annotations[batch.AnnotationScheduledAt] == "" {
				s.ran = append(s.ran, s.now.Format("extra 15:04"))
			} else if !r.manual {
				when, err := time.Parse(time.RFC3339, r.job.Annotations[batch.AnnotationScheduledAt])
				if err != nil {
					s.t.Fatal(err)
				}
				s.ran = append(s.ran, when.Format("02 15:04"))
			}
		}
	}
}

// end finishes a Job.
func (s *fixture) end(r *run, result batchv1.JobConditionType) {
	s.t.Helper()
	start, end := controller.Stamp(s.started[r.job.Name]), controller.Stamp(s.now)
	r.job.Status.StartTime = &start
	r.job.Status.CompletionTime = &end
	r.job.Status.Conditions = []batchv1.JobCondition{{Type: result, Status: corev1.ConditionTrue, LastTransitionTime: end}}
	s.put(r.job, r.version)
}

// advance moves the clock to the given time, running everything that is due on the way.
func (s *fixture) advance(until string) {
	s.t.Helper()
	to := at(s.t, until)
	s.sync()
	for {
		next := to
		if !s.due.IsZero() && s.due.Before(next) {
			next = s.due
		}
		for name, started := range s.started {
			if end := started.Add(s.runTime); s.isTaken("default", name) && end.After(s.now) && end.Before(next) {
				next = end
			}
		}
		if next.After(s.now) {
			s.now = next
		}
		for _, r := range s.jobs() {
			if started, runTime := s.started[r.job.Name]; runTime && !r.finished && !started.Add(s.runTime).After(s.now) {
				s.end(r, batchv1.JobComplete)
			}
		}
		s.sync()
		if !s.now.Before(to) && (s.due.IsZero() || s.due.After(s.now)) {
			return
		}
	}
}

func (s *fixture) want(ran string) {
	s.t.Helper()
	if got := strings.Join(s.ran, ", "); got != ran {
		s.t.Errorf("got runs %s\n    want %s", got, ran)
	}
}

func (s *fixture) wantEvents(reason string, count int, text string) {
	s.t.Helper()
	texts := map[string]int{}
	for _, e := range s.events {
		if e.Reason == reason {
			texts[e.Text]++
		}
	}
	for got, n := range texts {
		if strings.Contains(got, text) && n == count && len(texts) == 1 {
			return
		}
	}
	s.t.Errorf("got %s events %v, want one with count %d containing: %s", reason, texts, count, text)
}

func (s *fixture) wantRuns(want ...string) {
	s.t.Helper()
	c, _ := s.cron()
	var got []string
	for _, row := range batch.CronRunRows(c, nil, s.now) {
		got = append(got, strings.Join(row, " "))
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("runs:\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func every(schedule string) func(*batchv1.CronJob) {
	return func(c *batchv1.CronJob) { c.Spec.Schedule = schedule }
}

func suspend(yes bool) func(*batchv1.CronJob) {
	return func(c *batchv1.CronJob) { c.Spec.Suspend = &yes }
}

func TestResumeAfterSuspendAndOutage(t *testing.T) {
	s := newFixture(t, "2026-12-18 17:58:00", every("*/5 * * * *"))
	s.advance("2026-12-18 18:01:00")
	s.edit(suspend(true))
	s.advance("2026-12-21 08:02:00")
	s.want("18 18:00")
	s.wantRuns("2026-12-18 18:05 UTC - Missed - - 744 times until 2026-12-21 08:00 UTC: it was suspended", "2026-12-18 18:00 UTC b-29960280 Complete 20s 0 wrote 3 rows")
	s.edit(suspend(false))
	s.advance("2026-12-21 08:06:00")
	s.want("18 18:00, 21 08:00, 21 08:05")
	s.wantEvents("MissedRuns", 1, "missed the schedule 743 times because it was suspended; only the latest run (2026-12-21 08:00) is still due")

	s.now = at(t, "2026-12-22 08:01:30") // the cluster was off for a day
	s.advance("2026-12-22 08:06:00")
	s.want("18 18:00, 21 08:00, 21 08:05, 22 08:00, 22 08:05")
	s.wantRuns("2026-12-22 08:05 UTC b-29965445 Complete 20s 0 wrote 3 rows", "2026-12-22 08:00 UTC b-29965440 Complete 20s 0 wrote 3 rows",
		"2026-12-21 08:10 UTC - Missed - - 286 times until 2026-12-22 07:55 UTC: no leader was there to start it", "2026-12-21 08:05 UTC b-29964005 Complete 20s 0 wrote 3 rows",
		"2026-12-21 08:00 UTC b-29964000 Complete 20s 0 wrote 3 rows", "2026-12-18 18:05 UTC - Missed - - 743 times until 2026-12-21 07:55 UTC: it was suspended",
		"2026-12-18 18:00 UTC b-29960280 Complete 20s 0 wrote 3 rows")
}

func TestStartingDeadline(t *testing.T) {
	limit := int64(60)
	s := newFixture(t, "2026-12-18 17:58:00", func(c *batchv1.CronJob) {
		c.Spec.Schedule = "0 * * * *"
		c.Spec.StartingDeadlineSeconds = &limit
	})
	s.advance("2026-12-18 18:30:00")
	s.now = at(t, "2026-12-18 20:01:01")
	s.advance("2026-12-18 20:30:00")
	s.now = at(t, "2026-12-18 21:01:00")
	s.advance("2026-12-18 21:30:00")
	s.want("18 18:00, 18 21:00")
	s.wantEvents("MissSchedule", 1, "missed the run scheduled for 2026-12-18 20:00: startingDeadlineSeconds (60) was exceeded "+
		"because no leader was there to start it")
}

func TestScheduleChange(t *testing.T) {
	s := newFixture(t, "2026-12-21 05:00:00", every("0 6 * * *"))
	s.advance("2026-12-21 14:00:00")
	s.edit(every("0 13 * * *"))
	s.advance("2026-12-21 23:00:00")
	s.want("21 06:00")
	s.advance("2026-12-22 23:00:00")
	s.want("21 06:00, 22 13:00")
	zone := "Asia/Tokyo"
	s.edit(func(c *batchv1.CronJob) { c.Spec.TimeZone = &zone }) // already past 13:00 there
	s.advance("2026-12-23 04:30:00")
	s.want("21 06:00, 22 13:00, 23 13:00")
}

func TestDaylightSavingTime(t *testing.T) {
	zone := "Europe/Berlin"
	s := newFixture(t, "2026-03-28 00:00:00", func(c *batchv1.CronJob) {
		c.Spec.Schedule = "30 2 * * *"
		c.Spec.TimeZone = &zone
	})
	s.advance("2026-03-30 12:00:00")
	s.want("28 02:30, 29 03:00, 30 02:30")
	s = newFixture(t, "2026-10-24 12:00:00", func(c *batchv1.CronJob) {
		c.Spec.Schedule = "0 2 * * *"
		c.Spec.TimeZone = &zone
	})
	s.advance("2026-10-26 12:00:00")
	s.want("25 02:00, 26 02:00")
	zone = "America/New_York"
	s = newFixture(t, "2026-11-01 03:30:00", func(c *batchv1.CronJob) {
		c.Spec.Schedule = "15 * * * *"
		c.Spec.TimeZone = &zone
	})
	s.advance("2026-11-01 08:00:00")
	s.want("01 00:15, 01 01:15, 01 01:15, 01 02:15")
}

func TestClockSetBack(t *testing.T) {
	for name, tt := range map[string]struct {
		schedule, before, back, until, ran, event string
	}{
		"by two hours":                  {"*/30 * * * *", "2026-12-21 14:10:00", "2026-12-21 12:10:00", "2026-12-21 13:01:00", "21 13:30, 21 14:00, 21 12:30, 21 13:00", "set back by 110m from 2026-12-21 14:00"},
		"past a daily run":              {"0 14 * * *", "2026-12-21 14:10:00", "2026-12-21 12:10:00", "2026-12-22 14:01:00", "21 14:00, 22 14:00", "set back by 110m"},
		"from next year":                {"0 3 * * *", "2027-12-21 14:10:00", "2026-12-21 12:10:00", "2026-12-22 14:01:00", "21 03:00, 22 03:00", "set back by"},
		"after a leader change":         {"* * * * *", "2026-12-21 14:02:10", "2026-12-21 14:00:40", "2026-12-21 14:03:10", "21 14:00, 21 14:01, 21 14:02, 21 14:03", "is behind the last handled run (2026-12-21 14:02 UTC)"},
		"below the reporting threshold": {"* * * * *", "2026-12-21 14:00:01", "2026-12-21 13:59:58", "2026-12-21 14:01:10", "21 14:00, 21 14:01", ""},
	} {
		t.Run(name, func(t *testing.T) {
			start := at(t, tt.before).Add(-time.Hour)
			switch tt.schedule {
			case "* * * * *":
				start = at(t, tt.before).Truncate(time.Hour).Add(-30 * time.Second)
			case "0 3 * * *":
				start = at(t, tt.before).Add(-12 * time.Hour)
			}
			s := newFixture(t, start.Format("2006-01-02 15:04:05"), every(tt.schedule))
			s.advance(tt.before)
			s.now = at(t, tt.back)
			s.advance(tt.until)
			s.want(tt.ran)
			n := 0
			for _, e := range s.events {
				if e.Reason == "ClockWentBack" && strings.Contains(e.Text, tt.event) {
					n++
				}
			}
			if (n > 0) != (tt.event != "") {
				t.Errorf("got %d matching ClockWentBack events: %v", n, s.events)
			}
		})
	}
}

// The clock is set back from 14:10 to 12:10 and then runs past 14:10 again.
func TestNoDuplicateRunsAfterClockSetBack(t *testing.T) {
	for name, tt := range map[string]struct{ schedule, created, ran, event string }{
		"few repeated times are skipped": {"0 * * * *", "2026-12-20 00:10:00", "21 15:00", "RunLeftOut"},
		"many repeated times get extra runs": {
			"*/30 * * * *", "2026-12-20 00:10:00", "extra 12:30, extra 13:00, extra 13:30, extra 14:00, 21 14:30, 21 15:00", "ExtraRun",
		},
		"unhandled times run normally":       {"*/30 * * * *", "2026-12-21 13:10:00", "21 12:30, 21 13:00, 21 14:30, 21 15:00", "RunLeftOut"},
		"fixed hours are skipped for longer": {"0,30 12-15 * * *", "2026-12-20 00:10:00", "21 14:30, 21 15:00", "RunLeftOut"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newFixture(t, tt.created, every(tt.schedule))
			s.advance("2026-12-21 14:10:00")
			s.now = at(t, "2026-12-21 12:10:00")
			s.ran = nil
			s.advance("2026-12-21 15:10:00")
			s.want(tt.ran)
			if !slices.ContainsFunc(s.events, func(e controller.Event) bool {
				return e.Reason == tt.event && strings.Contains(e.Text, "until 2026-12-21 14:00")
			}) {
				t.Errorf("no %s event mentions the end time: %v", tt.event, s.events)
			}
		})
	}
}

// More runs start while the clock is wrong than the CronJob's record can hold.
func TestSkippedTimesRunAfterClockCorrection(t *testing.T) {
	s := newFixture(t, "2026-12-21 11:59:30", every("* * * * *"))
	s.advance("2026-12-21 12:00:30")
	s.now = at(t, "2026-12-21 14:00:30")
	s.advance("2026-12-21 14:20:30")
	s.now = at(t, "2026-12-21 12:20:30")
	s.ran = nil
	s.advance("2026-12-21 12:22:30")
	s.want("21 12:21, 21 12:22")
	s.advance("2026-12-21 13:58:30")
	s.ran = nil
	s.advance("2026-12-21 14:01:30")
	s.want("21 13:59, extra 14:00, extra 14:01")
	s.advance("2026-12-21 14:19:30")
	s.ran = nil
	s.advance("2026-12-21 14:21:30")
	s.want("extra 14:20, 21 14:21")
}

func TestBrieflyWrongClock(t *testing.T) {
	for schedule, ran := range map[string]string{
		"* * * * *":    "21 14:04, 21 14:05, 21 14:06",
		"*/30 * * * *": "21 13:30, 21 14:00",
	} {
		start := "2026-12-21 14:03:30"
		if schedule != "* * * * *" {
			start = "2026-12-21 13:10:00"
		}
		s := newFixture(t, start, every(schedule))
		s.advance("2026-12-21 14:05:10")
		s.now = at(t, "2026-12-21 13:45:10") // another leader's clock
		s.sync()
		s.now = at(t, "2026-12-21 14:05:12")
		s.advance("2026-12-21 14:06:30")
		s.want(ran)
		c, _ := s.cron()
		for _, run := range batch.CronRecordOf(c).Runs {
			if run.Missed > 0 {
				t.Errorf("%s: %s was recorded as missed", schedule, run.At)
			}
		}
	}
}

func TestRunsSkippedWhileJobIsStuck(t *testing.T) {
	s := newFixture(t, "2026-12-21 11:59:30", every("* * * * *"))
	s.stuck = true
	s.advance("2026-12-21 12:30:30")
	if n := len(s.jobs()); n != 1 {
		t.Errorf("got %d pending Jobs, want 1", n)
	}
	s.wantEvents("RunSkipped", 30, "until job b-29964240 starts")
	s.wantRuns("2026-12-21 12:01 UTC - Missed - - 30 times until 2026-12-21 12:30 UTC: b-29964240 had not started", "2026-12-21 12:00 UTC b-29964240 Running 30m - -")
	s.stuck = false
	s.runTime = 150 * time.Second
	s.advance("2026-12-21 12:33:30")
	s.want("21 12:00, 21 12:31, 21 12:32, 21 12:33") // runs may overlap
}

func TestConcurrencyPolicies(t *testing.T) {
	with := func(p batchv1.ConcurrencyPolicy) func(*batchv1.CronJob) {
		return func(c *batchv1.CronJob) {
			c.Spec.Schedule = "* * * * *"
			c.Spec.ConcurrencyPolicy = p
		}
	}
	s := newFixture(t, "2026-12-21 11:59:30", with(batchv1.ForbidConcurrent))
	s.runTime = 150 * time.Second
	s.advance("2026-12-21 12:02:40")
	s.want("21 12:00, 21 12:02") // postponed until the first run finishes, as in Kubernetes
	s.wantEvents("JobAlreadyActive", 2, "b-29964240 was still running")
	s.wantRuns("2026-12-21 12:02 UTC b-29964242 Running 10s - -", "2026-12-21 12:01 UTC - Missed - - b-29964240 was still running", "2026-12-21 12:00 UTC b-29964240 Complete 2m30s 0 wrote 3 rows")

	s = newFixture(t, "2026-12-21 11:59:30", with(batchv1.ReplaceConcurrent))
	s.runTime = 150 * time.Second
	s.advance("2026-12-21 12:02:40")
	s.want("21 12:00, 21 12:01, 21 12:02")
	if jobs := s.jobs(); len(jobs) != 1 || jobs[0].job.Name != "b-29964242" {
		t.Errorf("got %d Jobs, want only the latest", len(jobs))
	}
}

// Two leaders that plan the same scheduled time from the same state write the same Job. One
// transaction fails, and the other records the time together with the Job.
func TestConcurrentLeadersStartOneJob(t *testing.T) {
	s := newFixture(t, "2026-12-21 11:59:30", func(c *batchv1.CronJob) {
		c.Spec.Schedule = "* * * * *"
		c.Spec.ConcurrencyPolicy = batchv1.ReplaceConcurrent
	})
	s.runTime = time.Hour
	s.sync()
	s.now = at(t, "2026-12-21 12:00:00")
	old, next := s.plan(s.now), s.plan(s.now.Add(300*time.Millisecond))
	s.apply(old.ops...)
	if err := s.store.Apply(s.index+1, &logv1.Txn{Ops: next.ops}); !controller.IsConflict(err) {
		t.Errorf("second start: got %v, want a conflict", err)
	}
	s.advance("2026-12-21 12:00:50")
	s.want("21 12:00")
	c, _ := s.cron()
	if jobs := s.jobs(); len(jobs) != 1 || jobs[0].job.Name != "b-29964240" || c.Status.LastScheduleTime == nil || !c.Status.LastScheduleTime.Time.Equal(at(t, "2026-12-21 12:00:00")) {
		t.Errorf("got %d Jobs and lastScheduleTime %v, want one Job, scheduled for 12:00", len(jobs), c.Status.LastScheduleTime)
	}
}

func TestHistoryLimitsApplyToManualJobs(t *testing.T) {
	s := newFixture(t, "2026-12-21 11:59:30", every("0 12 * * *"))
	s.advance("2026-12-21 12:30:00")
	for i := range 5 {
		c, _ := s.cron()
		j := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{
			Name: fmt.Sprintf("hand-%d", i), Namespace: "default", UID: types.UID(fmt.Sprint("hand", i)), CreationTimestamp: controller.Stamp(s.now),
			Annotations: map[string]string{batch.AnnotationInstantiate: "manual", batch.AnnotationCronJob: "b"},
		}, Spec: c.Spec.JobTemplate.Spec}
		s.put(j, 0)
		s.advance(s.now.Add(time.Minute).Format("2006-01-02 15:04:05"))
	}
	var left []string
	for _, r := range s.jobs() {
		left = append(left, r.job.Name)
		if ref := metav1.GetControllerOf(r.job); ref == nil || ref.Name != "b" {
			t.Errorf("job %s is owned by %v, want CronJob b", r.job.Name, ref)
		}
	}
	if !slices.Equal(left, []string{"hand-2", "hand-3", "hand-4"}) {
		t.Errorf("got Jobs %v, want the last three", left)
	}
	s.want("21 12:00")
	c, _ := s.cron()
	if got := c.Status.LastScheduleTime.Time; !got.Equal(at(t, "2026-12-21 12:00:00")) {
		t.Errorf("lastScheduleTime = %v, want 12:00", got)
	}
	s.advance("2026-12-22 12:01:00")
	s.want("21 12:00, 22 12:00")
}
