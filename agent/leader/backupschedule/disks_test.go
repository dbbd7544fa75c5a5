package backupschedule_test

import (
	"context"
	"slices"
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

// InspectDisk is never called for a bucket.
func (r *runner) InspectDisk(context.Context, *cluster.BackupSchedule) (cluster.BackupDisk, error) {
	return cluster.BackupDisk{}, r.log("inspect")
}

// A diskRunner has disks that take turns. The disk "a" has one damaged backup.
type diskRunner struct {
	runner
	mounted string
	offsets map[string][]int // of the checks of each disk
}

func (r *diskRunner) InspectDisk(context.Context, *cluster.BackupSchedule) (cluster.BackupDisk, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mounted == "" {
		return cluster.BackupDisk{}, clusterbackup.ErrUnmarked
	}
	return cluster.BackupDisk{ID: r.mounted}, nil
}

func (r *diskRunner) CheckPacks(_ context.Context, b *cluster.BackupSchedule, _ string, _ time.Duration) (clusterbackup.PackCheck, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.offsets[r.mounted] = append(r.offsets[r.mounted], b.Status.Check.Offset)
	return clusterbackup.PackCheck{Done: true, Damaged: r.damaged}, nil
}

func (r *diskRunner) mount(disk string) {
	r.set(func() {
		r.mounted = disk
		r.damaged = strings.Count(disk, "a")
	})
}

func TestDisksTakeTurns(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		r := &diskRunner{offsets: map[string][]int{}}
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) { cfg.ClusterBackups = r })
		w.StartLeader()

		// Both disks are due for a check, and the first backup goes to "a".
		due := cluster.PackCheck{Due: metav1.Now()}
		b := &cluster.BackupSchedule{
			ObjectMeta: metav1.ObjectMeta{Name: "usb", UID: "u", CreationTimestamp: metav1.Now()},
			Spec:       cluster.BackupScheduleSpec{Destination: "/mnt/usb", Schedule: "*/10 * * * *", Incremental: true, CheckPacks: true},
			Status: cluster.BackupScheduleStatus{
				Disk: cluster.BackupDisk{ID: "a"}, Check: due, AbsentDisks: []cluster.AbsentDisk{{ID: "b", LastBackup: metav1.Now(), Check: due}},
			},
		}
		after := func(disk string) *cluster.BackupScheduleStatus {
			r.mount(disk)
			w.Sleep(20 * time.Minute)
			return &leadertest.Decode[cluster.BackupSchedule](w, leadertest.MustGet(w, object.KeyOf(b))).Status
		}
		r.mount("a")
		w.Put(b)
		w.Sleep(5 * time.Minute) // disks are exchanged between backups

		if s := after("a"); s.Damaged != 1 {
			t.Errorf("with disk a: %+v", s)
		}
		if s := after(""); !strings.Contains(s.Error, "may not be mounted") || s.Check.Error != "" {
			t.Errorf("without a disk: %+v", s)
		}

		s := after("b")
		hasNote := slices.ContainsFunc(s.DiskNotes(time.Now()), func(note string) bool { return strings.HasSuffix(note, "on it, 1 stored backup is damaged") })
		if s.Error != "" || s.Damaged != 0 || !hasNote {
			t.Errorf("with disk b: %+v", s)
		}
		if notes := s.DiskNotes(time.Now().AddDate(1, 0, 0)); len(notes) > 0 {
			t.Errorf("a retired disk has the notes %q", notes)
		}

		if s := after("a"); s.Damaged != 1 || s.Check.Offset != cluster.DefaultCheckPercent || len(s.AbsentDisks) != 1 {
			t.Errorf("with disk a again: %+v", s)
		}
		r.set(func() {
			if diff := cmp.Diff(map[string][]int{"a": {0}, "b": {0}}, r.offsets); diff != "" {
				t.Errorf("the checks (-want +got):\n%s", diff)
			}
		})
	})
}
