package backupschedule_test

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/cluster"
)

// backUpDuringTrial returns two minutes after a backup was due.
func backUpDuringTrial(w *leadertest.World) *runner {
	r := &runner{}
	w.StopLeader()
	w.Configure(func(cfg *leader.Config) {
		cfg.ClusterBackups = r
	})
	w.StartLeader()

	w.MarkOnTrial()
	w.Put(&cluster.BackupSchedule{
		ObjectMeta: metav1.ObjectMeta{Name: "nightly", UID: "u", CreationTimestamp: metav1.Now()},
		Spec:       cluster.BackupScheduleSpec{Schedule: "@daily"},
	})
	w.Sleep(time.Until(time.Now().Truncate(time.Hour).Add(2 * time.Minute)))
	return r
}

func TestBackupRunsDuringTrial(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		r := backUpDuringTrial(w)
		r.expect(t, "00:00 prune", nil)
	})
}
