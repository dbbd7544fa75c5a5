package backup_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// fakeRunner records the backups that nodes were asked to create.
type fakeRunner struct {
	mu          sync.Mutex
	ids         []string
	fail        error
	duration    time.Duration
	clockOffset time.Duration // offset of the wall clock
	badRequests []string
}

func (b *fakeRunner) RunBackup(ctx context.Context, node string, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	b.mu.Lock()
	fail := b.fail
	duration := b.duration
	if req.GetTarget().GetSecretKey() != "hidden" || node == "" || req.GetSource().GetClaim() != "default/data" {
		b.badRequests = append(b.badRequests, node+" "+req.GetSource().String())
	}
	b.mu.Unlock()
	select {
	case <-time.After(duration):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if fail != nil {
		return nil, fail
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ids = append(b.ids, strings.TrimSuffix(req.GetId()[5:], "00Z"))
	return &skeinv1.StoreVolumeResponse{Backup: &skeinv1.StoredBackup{Id: req.GetId(), Size: 7}}, nil
}

func (b *fakeRunner) VerifyBackup(context.Context, string, string) (*skeinv1.VerifyBackupResponse, error) {
	return &skeinv1.VerifyBackupResponse{Backup: &skeinv1.StoredBackup{Id: backup.ID(b.now())}}, nil
}

func (b *fakeRunner) created() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Join(b.ids, " ")
}

// set runs change with the lock held.
func (b *fakeRunner) set(change func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change()
}

func (b *fakeRunner) now() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Now().Add(b.clockOffset)
}

func TestScheduledBackups(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		b := &fakeRunner{duration: 10 * time.Minute}
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) {
			cfg.Backups = b
			cfg.Now = b.now
		})
		w.StartLeader()
		secret, err := object.SealSecret(&corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "volume-backup", UID: "s"},
			Data:       map[string][]byte{"AWS_ACCESS_KEY_ID": []byte("id"), "AWS_SECRET_ACCESS_KEY": []byte("hidden")},
		}, nil, leadertest.Sealer{})
		if err != nil {
			t.Fatal(err)
		}
		w.Put(secret)
		w.PutClaim("data", corev1.ReadWriteOnce)
		key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: "default", Name: "data"}
		claim := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(key)))
		claim.Annotations = map[string]string{backup.AnnotationSchedule: "0 3 * * *", backup.AnnotationTo: "s3://bucket"}
		w.Put(claim)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		until := func(day, hour int) {
			t.Helper()
			time.Sleep(time.Until(time.Date(2000, 1, day, hour, 0, 0, 0, time.UTC)))
			synctest.Wait()
		}
		condition := func() corev1.PersistentVolumeClaimCondition {
			t.Helper()
			claim := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(key)))
			at := slices.IndexFunc(claim.Status.Conditions, func(c corev1.PersistentVolumeClaimCondition) bool { return c.Type == backup.BackedUp })
			if at < 0 {
				t.Fatalf("claim has no BackedUp condition: %+v", claim.Status)
			}
			return claim.Status.Conditions[at]
		}
		until(1, 2)
		if got := strings.Fields(b.created()); len(got) != 1 || !strings.HasPrefix(got[0], "01-01T00") {
			t.Fatalf("got backups %v, want one immediately", got)
		}
		if testing.Short() {
			return // the rest simulates five days
		}
		time.Sleep(time.Hour + time.Minute) // a backup is in progress
		w.StopLeader()
		w.StartLeader()
		until(2, 4)
		if got, want := b.created()[13:], " 01-01T0300 01-02T0300"; !strings.HasSuffix(" "+got, want) || strings.Count(got, "01-01T0300") != 1 {
			t.Errorf("after a leader change: got backups %q, want%s", got, want)
		}

		b.set(func() { b.fail = errors.New("access denied") })
		until(3, 4)
		failed := w.Events("data")["BackupFailed"]
		if c := condition(); c.Status != corev1.ConditionFalse || !strings.Contains(c.Message, "access denied") || !strings.Contains(c.Message, "2000-01-02T0300") || failed < 2 {
			t.Errorf("with a failing bucket: got condition %+v and %d events, want False with the error and the "+
				"last backup, and at least 2 events", c, failed)
		}
		b.set(func() { b.fail = nil })
		until(3, 6)
		if c := condition(); c.Status != corev1.ConditionTrue || !strings.HasSuffix(b.created(), "01-02T0300 01-03T0300") {
			t.Errorf("after the bucket recovered: got condition %+v and backups %s, want True and a backup for day 3", c, b.created())
		}

		b.set(func() { b.clockOffset = 5 * 24 * time.Hour })
		time.Sleep(30 * time.Minute)
		synctest.Wait()
		if !strings.HasSuffix(b.created(), "01-03T0300 01-08T0300") || w.Events("data")["BackupMissed"] != 1 {
			t.Errorf("after the clock jumped ahead: got backups %s and events %v, want a backup for day 8 and one BackupMissed", b.created(), w.Events("data"))
		}
		b.set(func() { b.clockOffset = 0 })
		until(5, 8)
		// The bucket already has the third day's backup, so a real node would not create it again.
		if !strings.HasSuffix(b.created(), "01-08T0300 01-03T0300 01-04T0300 01-05T0300") {
			t.Errorf("after the clock went back: got backups %s, want backups for days 3 to 5", b.created())
		}
		if len(b.badRequests) > 0 {
			t.Errorf("unexpected requests: %q", b.badRequests)
		}
		if s := w.VolumeStateOf("data").Backup; strings.Contains(fmt.Sprint(s), "hidden") || s.ID == "" {
			t.Errorf("got backup status %+v, want a backup ID and no secret key", s)
		}
	})
}
