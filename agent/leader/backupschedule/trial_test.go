package backupschedule_test

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/backup/backupsource"
)

// backUpDuringTrial returns two minutes after a backup was due.
func backUpDuringTrial(w *leadertest.World, format uint32) (_ *runner, endTrial func()) {
	r := &runner{}
	w.StopLeader()
	w.Configure(func(cfg *leader.Config) {
		cfg.ClusterBackups = r
		cfg.Format = func() uint32 { return format }
	})
	w.StartLeader()

	endTrial = w.MarkOnTrial()
	w.Put(&cluster.BackupSchedule{
		ObjectMeta: metav1.ObjectMeta{Name: "nightly", UID: "u", CreationTimestamp: metav1.Now()},
		Spec:       cluster.BackupScheduleSpec{Schedule: "@daily"},
	})
	w.Sleep(time.Until(time.Now().Truncate(time.Hour).Add(2 * time.Minute)))
	return r, endTrial
}

func TestBackupRunsDuringTrial(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		r, _ := backUpDuringTrial(w, backupsource.SnapshotFormat)
		r.expect(t, "00:00 prune", nil)
	})
}

func TestBackupWaitsForTrialWithOlderNode(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		r, endTrial := backUpDuringTrial(w, backupsource.SnapshotFormat-1)
		r.expect(t, "", nil)
		if w.Events("nightly")["BackupWaits"] == 0 {
			t.Error("no Event explains the wait")
		}

		endTrial()
		w.Sleep(2 * time.Minute)
		r.expect(t, "00:02 prune", nil)
	})
}
