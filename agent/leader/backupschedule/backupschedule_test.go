package backupschedule_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
)

// runner is a fake Runner that takes a minute for each backup and records its calls.
type runner struct {
	mu    sync.Mutex
	err   error
	calls []string

	missing      []string // claims
	damaged      int
	pruneErr     error
	checkErr     error
	checks       []string // the time and the number of each step
	verification clusterbackup.Verification
}

func (r *runner) log(call string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.calls = append(r.calls, call)
	return r.err
}

func (r *runner) CreateBackup(ctx context.Context, _ *cluster.BackupSchedule) (*clusterbackup.Record, *clusterbackup.Contents, error) {
	id := time.Now().UTC().Format("15:04")
	if err := r.log(id); err != nil {
		return nil, nil, err
	}
	select {
	case <-ctx.Done():
		r.log("cancelled")
		return nil, nil, ctx.Err()
	case <-time.After(time.Minute):
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	contents := &clusterbackup.Contents{HostPaths: []string{"/srv of deployment shop/web"}}
	for _, claim := range r.missing {
		namespace, name, _ := strings.Cut(claim, "/")
		contents.Missing = append(contents.Missing, clusterbackup.MissingData{Namespace: namespace, Claims: []string{name}, Reason: "node n2 is lost"})
	}
	return &clusterbackup.Record{ID: id}, contents, nil
}

func (r *runner) PruneBackups(context.Context, *cluster.BackupSchedule, string) (*clusterbackup.Pruned, error) {
	err := r.log("prune")
	r.mu.Lock()
	defer r.mu.Unlock()
	return &clusterbackup.Pruned{Damaged: r.damaged}, errors.Join(err, r.pruneErr)
}

// expect checks the calls since the last expect, and makes later calls return the error next.
func (r *runner) expect(t *testing.T, want string, next error) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if got := strings.Join(r.calls, " "); got != want {
		t.Errorf("calls = %q, want %q", got, want)
	}
	r.calls = nil
	r.err = next
}

func TestSchedule(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		r := &runner{}
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) { cfg.ClusterBackups = r })
		w.StartLeader()
		midnight := time.Now().Truncate(24 * time.Hour)
		until := func(minutes int) {
			w.Sleep(time.Until(midnight.Add(time.Duration(minutes)*time.Minute + 30*time.Second)))
		}
		b := &cluster.BackupSchedule{
			ObjectMeta: metav1.ObjectMeta{Name: "nightly", UID: "u", CreationTimestamp: metav1.Now()},
			Spec:       cluster.BackupScheduleSpec{Schedule: "*/10 * * * *"},
		}
		current := func() *cluster.BackupSchedule {
			return leadertest.Decode[cluster.BackupSchedule](w, leadertest.MustGet(w, object.KeyOf(b)))
		}
		w.Put(b)
		until(12)
		r.expect(t, "00:00 prune 00:10 prune", errors.New("s3://private: access denied"))

		until(24)
		r.expect(t, "00:20 00:21 00:23", nil) // retries back off, and nothing is pruned
		if s := current().Status; s.LastBackup != "00:10" || s.Error == "" {
			t.Errorf("status after failures = %+v, want the 00:10 backup and an error", s)
		}
		if got := current(); got.Overdue(time.Now()) || !got.Overdue(time.Now().Add(time.Hour)) {
			t.Error("a backup must become overdue about an hour after it was due")
		}
		if events := w.Events("nightly"); events["BackedUp"] != 2 || events["BackupFailed"] != 3 {
			t.Errorf("events = %v, want 2 BackedUp and 3 BackupFailed", events)
		}

		until(30)
		w.StopLeader()
		r.expect(t, "00:27 prune 00:30 cancelled", nil)
		if s := current().Status; s.LastBackup != "00:27" || s.Error != "" {
			t.Errorf("status after a success = %+v, want the 00:27 backup and no error", s)
		}
		w.StartLeader()
		until(40)
		w.Delete(object.KeyOf(b))
		until(55)
		r.expect(t, "00:30 prune 00:40 cancelled", nil)

		b.UID = "restored"
		b.ResourceVersion = ""
		b.Spec.Paused = true
		w.Put(b)
		until(75)
		r.expect(t, "", nil)
	})
}

func TestDeniedPruneNamesCauseAndRemedy(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		denied := &s3bucket.Error{Op: "delete", URL: "s3://private/old", Code: "AccessDenied", Err: errors.New("denied")}
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) { cfg.ClusterBackups = &runner{pruneErr: denied} })
		w.StartLeader()

		w.Put(&cluster.BackupSchedule{
			ObjectMeta: metav1.ObjectMeta{Name: "nightly", UID: "u", CreationTimestamp: metav1.Now()},
			Spec:       cluster.BackupScheduleSpec{Schedule: "*/10 * * * *"},
		})
		w.Sleep(15 * time.Minute)

		message := ""
		for _, row := range w.Store.List(object.KindEvent, "", "") {
			if event := leadertest.Decode[corev1.Event](w, row); event.Reason == "BackupPruneFailed" {
				message = event.Message
			}
		}
		if !strings.Contains(message, "allow the access key to delete objects") || strings.Contains(message, "private") {
			t.Errorf("the Event has the message %q, want the remedy without the bucket's name", message)
		}
	})
}
