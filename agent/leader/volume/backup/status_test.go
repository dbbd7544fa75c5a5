package backup_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A fixture is a cluster of one node whose backups a test controls.
type fixture struct {
	*leadertest.World
	t *testing.T

	mu        sync.Mutex
	requests  []string // the claims of each backup, followed by "full" if that was requested
	verified  int
	hang      string // the claim whose backups never finish
	fail      error
	damage    string
	verifyErr error
}

func (f *fixture) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fixture) RunBackup(ctx context.Context, _ string, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if req.GetSource().GetClaim() == "default/"+f.hang {
		f.mu.Unlock()
		<-ctx.Done()
		f.mu.Lock()
		return nil, ctx.Err()
	}
	if f.fail != nil {
		return nil, f.fail
	}
	stored := &skeinv1.StoredBackup{Id: backup.ID(time.Now()), Base: "base", MomentUnixMs: time.Now().UnixMilli()}
	out := &skeinv1.StoreVolumeResponse{Backup: stored}
	claims := []string{req.GetSource().GetClaim()}
	for _, other := range req.GetOthers() {
		out.Others = append(out.Others, &skeinv1.StoreVolumeResponse{Backup: stored})
		claims = append(claims, other.GetSource().GetClaim())
	}

	slices.Sort(claims)
	if req.GetFull() {
		stored.Base = ""
		f.damage = ""
		claims = append(claims, "full")
	}
	f.requests = append(f.requests, strings.ReplaceAll(strings.Join(claims, "+"), "default/", ""))
	return out, nil
}

func (f *fixture) VerifyBackup(context.Context, string, string) (*skeinv1.VerifyBackupResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.verified++
	return &skeinv1.VerifyBackupResponse{Backup: &skeinv1.StoredBackup{Id: backup.ID(time.Now())}, Problem: f.damage}, f.verifyErr
}

// run starts a fixture with one Pod for each group of claims.
func run(t *testing.T, groups [][]string, test func(*fixture)) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		f := &fixture{World: w, t: t}
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) { cfg.Backups = f })
		w.StartLeader()
		secret, err := object.SealSecret(&corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "volume-backup", UID: "s"},
			Data:       map[string][]byte{"AWS_ACCESS_KEY_ID": []byte("id"), "AWS_SECRET_ACCESS_KEY": []byte("hidden")},
		}, nil, leadertest.Sealer{})
		if err != nil {
			t.Fatal(err)
		}
		w.Put(secret)
		for _, claims := range groups {
			for _, claim := range claims {
				w.PutClaim(claim, corev1.ReadWriteOnce)
			}
			w.Deploy(claims[0], 1, "db:v1", leadertest.MountClaims(claims...))
		}
		w.Sleep(time.Minute)
		test(f)
	})
}

func (f *fixture) member(claim string) *object.BackupMember {
	f.t.Helper()
	m, err := object.BackupMemberOf(f.Store, "default", claim)
	if err != nil || m == nil {
		f.t.Fatalf("BackupMemberOf(%s) = %v, %v; want a member", claim, m, err)
	}
	return m
}

func (f *fixture) annotate(claim string, annotations map[string]string) {
	c := f.member(claim).Claim
	c.Annotations = annotations
	f.Put(c)
}

func schedule(backups, verify string) map[string]string {
	return map[string]string{backup.AnnotationTo: "s3://bucket", backup.AnnotationSchedule: backups, backup.AnnotationVerify: verify}
}

// want waits for the given time. It then checks the reason of the claim's BackedUp condition, and
// the backups requested since the last call.
func (f *fixture) want(after time.Duration, claim, reason string, requests ...string) {
	f.t.Helper()
	f.Sleep(after)
	got := ""
	for _, c := range f.member(claim).Claim.Status.Conditions {
		if c.Type == backup.BackedUp {
			got = c.Reason
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if got != reason || !slices.Equal(f.requests, requests) {
		f.t.Errorf("%s is %q after the backups %q, want %q after %q", claim, got, f.requests, reason, requests)
	}
	f.requests = nil
}

func TestGroupIsBackedUpTogether(t *testing.T) {
	run(t, [][]string{{"data", "wal", "cache"}}, func(f *fixture) {
		f.annotate("cache", map[string]string{backup.AnnotationSchedule: "never"})
		f.annotate("data", schedule("10 * * * *", ""))
		f.want(time.Minute, "wal", "Stored", "data+wal")
		f.want(10*time.Minute, "cache", "", "data+wal")
		if data, wal := f.member("data"), f.member("wal"); data.Status.ID != wal.Status.ID || wal.Volume.Annotations[backup.AnnotationLast] != data.Status.ID {
			t.Errorf("data has status %+v and wal has %+v, want the same backup ID", data.Status, wal.Status)
		}
		if n := f.Events("data")["BackupWarning"] + f.Events("wal")["BackupWarning"]; n != 2 {
			t.Errorf("%d warnings about the excluded claim, want 2", n)
		}
	})
}

func TestHangingBackupIsOverdueAndDoesNotBlock(t *testing.T) {
	run(t, [][]string{{"first"}, {"second"}}, func(f *fixture) {
		f.set(func() { f.hang = "first" })
		f.annotate("first", schedule("* * * * *", "never"))
		f.annotate("second", schedule("@daily", "never"))
		f.want(100*time.Second, "second", "Stored", "second")
		f.want(2*time.Minute, "first", "BackupOverdue")
		if n := f.Events("first")["BackupOverdue"]; n != 1 {
			t.Errorf("got %d BackupOverdue events, want 1", n)
		}
		f.annotate("first", nil)
		f.want(time.Minute, "first", "")
	})
}

func TestDisablingBackupsClearsFailure(t *testing.T) {
	run(t, [][]string{{"data"}}, func(f *fixture) {
		f.annotate("data", schedule("10 * * * *", ""))
		f.want(time.Minute, "data", "Stored", "data")
		f.set(func() { f.fail = errors.New("access denied") })
		f.want(10*time.Minute, "data", "BackupFailed")
		f.annotate("data", schedule("never", ""))
		f.want(time.Minute, "data", "Stored")
	})
}

func TestScheduledVerification(t *testing.T) {
	run(t, [][]string{{"data"}}, func(f *fixture) {
		f.set(func() { f.verifyErr = errors.New("timeout") })
		f.annotate("data", schedule("@daily", "10 * * * *"))
		f.want(time.Minute, "data", "NotVerified", "data")
		f.set(func() { f.verifyErr = nil })
		f.want(2*time.Minute, "data", "Stored")
		f.set(func() {
			f.damage = "it is truncated"
			f.verified = 0
		})
		f.want(time.Until(time.Now().Truncate(time.Hour).Add(10*time.Minute+30*time.Second)), "data", "VerificationFailed")
		f.want(5*time.Minute, "data", "Stored", "data+full")
		if status := f.member("data").Status; f.verified != 2 || !status.RestoreTested || f.Events("data")["BackupVerificationFailed"] != 1 {
			t.Errorf("got %d verifications, status %+v and events %v; want 2, RestoreTested and one BackupVerificationFailed", f.verified, status, f.Events("data"))
		}
	})
}
