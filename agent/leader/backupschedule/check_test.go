package backupschedule_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

const checkSteps = 4

// CheckPacks takes checkSteps steps, each for as long as it may.
func (r *runner) CheckPacks(ctx context.Context, _ *cluster.BackupSchedule, cursor string, limit time.Duration) (clusterbackup.PackCheck, error) {
	step, _ := strconv.Atoi(cursor)
	r.mu.Lock()
	r.checks = append(r.checks, time.Now().UTC().Format("15:04/")+strconv.Itoa(step))
	err := r.checkErr
	damaged := r.damaged
	r.mu.Unlock()
	if err != nil {
		return clusterbackup.PackCheck{Cursor: cursor}, err
	}

	select {
	case <-ctx.Done():
		return clusterbackup.PackCheck{Cursor: cursor}, ctx.Err()
	case <-time.After(limit):
	}
	if step+1 == checkSteps {
		return clusterbackup.PackCheck{Done: true, Damaged: damaged}, nil
	}
	return clusterbackup.PackCheck{Cursor: strconv.Itoa(step + 1), Damaged: damaged}, nil
}

func (r *runner) LastVerification(context.Context, *cluster.BackupSchedule) (clusterbackup.Verification, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.verification, nil
}

func (r *runner) set(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

// A scene has one incremental schedule, and starts shortly after midnight.
type scene struct {
	*leadertest.World
	t        *testing.T
	runner   *runner
	schedule *cluster.BackupSchedule
	midnight time.Time
}

// runScene creates a schedule that is age old.
func runScene(t *testing.T, r *runner, cron string, age time.Duration, test func(*scene)) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) {
			cfg.ClusterBackups = r
		})
		w.StartLeader()

		b := &cluster.BackupSchedule{
			ObjectMeta: metav1.ObjectMeta{Name: "nightly", UID: "u", CreationTimestamp: metav1.NewTime(time.Now().Add(-age))},
			Spec:       cluster.BackupScheduleSpec{Schedule: cron, Incremental: true, CheckPacks: true},
		}
		w.Put(b)
		test(&scene{World: w, t: t, runner: r, schedule: b, midnight: time.Now().Truncate(24 * time.Hour)})
	})
}

func (s *scene) until(minutes int) {
	s.Sleep(time.Until(s.midnight.Add(time.Duration(minutes)*time.Minute + 30*time.Second)))
}

func (s *scene) current() *cluster.BackupSchedule {
	return leadertest.Decode[cluster.BackupSchedule](s.World, leadertest.MustGet(s.World, object.KeyOf(s.schedule)))
}

func (s *scene) expectChecks(want string) {
	s.t.Helper()
	s.runner.set(func() {
		if got := strings.Join(s.runner.checks, " "); got != want {
			s.t.Errorf("steps of the check = %q, want %q", got, want)
		}
		s.runner.checks = nil
	})
}

func TestCheckDelaysNoBackupAndSurvivesLeaderChange(t *testing.T) {
	r := &runner{damaged: 2}
	runScene(t, r, "*/10 * * * *", cluster.PackCheckInterval, func(s *scene) {
		s.until(12)
		s.StopLeader()
		s.StartLeader()
		s.until(35)
		s.expectChecks("00:01/0 00:06/1 00:11/2 00:12/2 00:17/3")
		r.expect(t, "00:00 prune 00:10 prune 00:20 prune 00:30 prune", nil)

		b := s.current()
		if check := b.Status.Check; check.Cursor != "" || check.Finished.IsZero() || b.Status.Damaged != 2 || s.Events("nightly")["BackupsDamaged"] != 1 {
			t.Errorf("status = %+v with the events %v, want a finished check and 2 damaged backups", b.Status, s.Events("nightly"))
		}
		if offset := b.Status.Check.Offset; offset != cluster.DefaultCheckPercent {
			t.Errorf("the next check starts at %d%%, want the following share", offset)
		}
		if wait := b.CheckDue(time.Now()).Sub(b.Status.Check.Finished.Time); wait != cluster.PackCheckInterval {
			t.Errorf("the next check is due after %s, want a week", wait)
		}

		r.set(func() { r.damaged = 0 })
		s.until(42)
		if n := s.current().Status.Damaged; n != 0 {
			t.Errorf("%d backups are reported as damaged after they have expired", n)
		}
	})
}

func TestFailedCheckIsRetried(t *testing.T) {
	r := &runner{checkErr: errors.New("access denied")}
	runScene(t, r, "@daily", cluster.PackCheckInterval-10*time.Minute, func(s *scene) {
		s.until(9)
		s.expectChecks("")

		s.until(30)
		r.set(func() {
			if len(r.checks) != 2 {
				t.Errorf("attempts = %v, want two in 20 minutes", r.checks)
			}
			r.checkErr = nil
		})
		if check := s.current().Status.Check; check.Error != "access denied" || !check.Finished.IsZero() {
			t.Errorf("check = %+v, want the error", check)
		}

		s.until(65)
		if check := s.current().Status.Check; check.Error != "" || check.Finished.IsZero() {
			t.Errorf("check = %+v, want it finished", check)
		}
	})
}

func TestPausedScheduleIsNotChecked(t *testing.T) {
	runScene(t, &runner{}, "@daily", cluster.PackCheckInterval-10*time.Minute, func(s *scene) {
		s.until(5)
		b := s.current()
		if b.Status.LastBackup == "" {
			t.Error("the schedule has no backup to check")
		}
		b.Spec.Paused = true
		s.Put(b)

		s.until(30)
		s.expectChecks("")
	})
}

func TestReleasedScheduleIsNotChecked(t *testing.T) {
	runScene(t, &runner{}, "@daily", cluster.PackCheckInterval-10*time.Minute, func(s *scene) {
		s.until(5)
		b := s.current()
		if b.Status.LastBackup == "" {
			t.Error("the schedule has no backup to check")
		}
		b.Spec.CheckPacks = false
		s.Put(b)

		s.until(30)
		s.expectChecks("")
	})
}

func TestVerificationIsPickedUp(t *testing.T) {
	r := &runner{}
	runScene(t, r, "*/10 * * * *", 0, func(s *scene) {
		r.set(func() {
			r.verification = clusterbackup.Verification{Backup: "future", Time: s.midnight.AddDate(1, 0, 0)}
		})
		s.until(8)
		if status := s.current().Status; !status.Verified.IsZero() {
			t.Errorf("accepted a verification at %s", status.Verified)
		}

		verified := s.midnight.Add(8 * time.Minute)
		r.set(func() { r.verification = clusterbackup.Verification{Backup: "00:00", Time: verified} })
		s.until(22)
		if status := s.current().Status; !status.Verified.Time.Equal(verified) || status.VerifiedBackup != "00:00" || status.LastBackup != "00:20" {
			t.Errorf("status = %+v, want the verification to outlast later backups", status)
		}
	})
}

func TestIncompleteBackupIsKeptAndRepeatedSlowly(t *testing.T) {
	r := &runner{missing: []string{"shop/data"}}
	runScene(t, r, "0 8 * * *", 0, func(s *scene) {
		s.until(20)
		want := cluster.BackupGaps{MissingClaims: r.missing, Reason: "node n2 is lost", HostPaths: []string{"/srv of deployment shop/web"}}
		if diff := cmp.Diff(want, s.current().Status.Gaps); diff != "" {
			t.Errorf("gaps (-want +got):\n%s", diff)
		}
		if events := s.Events("nightly"); events["BackupIncomplete"] != 2 || events["BackedUp"] != 0 {
			t.Errorf("events = %v, want 2 BackupIncomplete", events)
		}

		s.until(7*60 + 50)
		r.expect(t, "00:00 prune 00:16 prune 01:17 prune 05:18 prune", nil)
		if b := s.current(); b.Overdue(time.Now()) || !b.Status.LastCompleteTime().Time.IsZero() {
			t.Errorf("status = %+v, want no complete backup and none overdue", b.Status)
		}

		r.set(func() { r.missing = nil })
		s.until(8*60 + 30)
		r.expect(t, "08:00 prune", nil)
		if status := s.current().Status; status.Gaps.Incomplete() || status.IncompleteRuns != 0 || status.LastCompleteTime().Time.IsZero() {
			t.Errorf("status = %+v, want a complete backup", status)
		}
	})
}
