package clusterbackups_test

import (
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"filippo.io/age"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const secondsPerDay = 24 * 60 * 60

// serveScheduleBucket starts a bucket, and returns the request for an incremental schedule to it.
func serveScheduleBucket(t *testing.T, w *world) *skeinv1.PutBackupScheduleRequest {
	t.Helper()
	objects := s3mem.New()
	if err := objects.CreateBucket("backups"); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(gofakes3.New(objects, gofakes3.WithLogger(gofakes3.DiscardLog())).Server())
	t.Cleanup(server.Close)
	w.Server.ClusterBackups.SetTransport(server.Client().Transport)

	identity, _ := age.GenerateX25519Identity()
	key, err := clusterbackup.NewKey(func(w io.Writer) (io.WriteCloser, error) { return age.Encrypt(w, identity.Recipient()) })
	if err != nil {
		t.Fatal(err)
	}
	return &skeinv1.PutBackupScheduleRequest{
		Destination: "s3://backups/skein", Schedule: "@hourly", KeepSeconds: 1,
		Endpoint: server.URL, Region: "us-east-1", AccessKey: "key", SecretKey: "secret",
		Recipient: key.Recipient, EncryptedKey: key.Encrypted, KeyFingerprint: []byte("fingerprint"),
	}
}

func TestInvalidRetentionIsRefused(t *testing.T) {
	t.Parallel()
	w := start(t)
	req := serveScheduleBucket(t, w)
	for name, r := range map[string]*skeinv1.BackupRetention{
		"negative period": {KeepSeconds: -1},
		"negative tier":   {HourlySeconds: new(int64(-1))},
		"overflow":        {MonthlySeconds: new(int64(1 << 62))},
		"no minimum":      {MinCount: new(int64(0))},
		"huge minimum":    {MinCount: new(int64(1 << 40))},
	} {
		req.Retention = r
		if err := apitest.ErrorOf(w.client.PutBackupSchedule(t.Context(), req)); connect.CodeOf(err) != connect.CodeInvalidArgument {
			t.Errorf("%s: got %v", name, err)
		}
	}

	req.Retention = &skeinv1.BackupRetention{DailySeconds: new(int64(secondsPerDay))}
	req.KeyFingerprint = nil
	if err := apitest.ErrorOf(w.client.PutBackupSchedule(t.Context(), req)); connect.CodeOf(err) != connect.CodeInvalidArgument {
		t.Errorf("tiers for full backups: got %v", err)
	}
}

func TestReplacedScheduleKeepsItsTiers(t *testing.T) {
	t.Parallel()
	w := start(t)
	req := serveScheduleBucket(t, w)
	put := func(r *skeinv1.BackupRetention) (_ *cluster.BackupSchedule, notices string) {
		req.Retention = r
		out, err := w.client.PutBackupSchedule(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		return w.schedule(out.GetSchedule().GetName()), strings.Join(out.GetNotices(), "\n")
	}

	want := cluster.BackupRetention{Daily: metav1.Duration{Duration: 30 * 24 * time.Hour}, Min: 5}
	first, notices := put(&skeinv1.BackupRetention{KeepSeconds: 60, DailySeconds: new(int64(30 * secondsPerDay)), MinCount: new(int64(5))})
	if first.Spec.Retention != want || first.Spec.Keep.Duration != time.Minute || notices != "" {
		t.Errorf("stored %+v with the notices %q", first.Spec.Retention, notices)
	}

	second, notices := put(nil) // as release 0.4.0 sends it
	if second.Spec.Retention != want || !strings.Contains(notices, "--keep-daily 0") {
		t.Errorf("a request without tiers stored %+v with the notices %q", second.Spec.Retention, notices)
	}
	if due := first.CreationTimestamp.Add(cluster.PackCheckInterval); !second.Status.Check.Due.Time.Equal(due) || second.UID == first.UID {
		t.Errorf("the new schedule's check is due at %s, want %s", second.Status.Check.Due, due)
	}

	if third, _ := put(&skeinv1.BackupRetention{DailySeconds: new(int64(0))}); third.Spec.Retention != (cluster.BackupRetention{Min: 5}) {
		t.Errorf("after removing the tier: %+v", third.Spec.Retention)
	}
}

func TestNewIncrementalSchedulesCheckTheirPacks(t *testing.T) {
	t.Parallel()
	w := start(t)
	req := serveScheduleBucket(t, w)
	checks := func() bool {
		out, err := w.client.PutBackupSchedule(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		return w.schedule(out.GetSchedule().GetName()).Spec.CheckPacks
	}

	if !checks() {
		t.Error("an incremental schedule lacks the check")
	}
	req.KeyFingerprint = nil
	if checks() {
		t.Error("a schedule of full backups has the check")
	}
}

func TestScheduleRunsAgainstBucket(t *testing.T) {
	t.Parallel()
	w := start(t)
	req := serveScheduleBucket(t, w)
	out, err := w.client.PutBackupSchedule(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	server := w.Server.ClusterBackups
	b := w.schedule(out.GetSchedule().GetName())
	b.Spec.Keep.Duration = -time.Hour // only the minimum keeps a backup

	var record *clusterbackup.Record
	started := time.Now()
	for i := range clusterbackup.DefaultMinBackups + 2 {
		w.Backend.Cfg.Now = func() time.Time { return started.Add(time.Duration(i) * time.Second) }
		if record, _, err = server.CreateBackup(t.Context(), b); err != nil {
			t.Fatal(err)
		}
		// Reclaim may fail, because the fake store does not implement every listing.
		if pruned, err := server.PruneBackups(t.Context(), b, record.ID); pruned == nil {
			t.Fatal(err)
		}
	}

	bucket, err := clusterbackup.OpenBucket(req.GetDestination(), s3bucket.Config{Endpoint: req.GetEndpoint(), Region: req.GetRegion(), AccessKey: "key", SecretKey: "secret"})
	if err != nil {
		t.Fatal(err)
	}
	if all, err := clusterbackup.List(t.Context(), bucket); err != nil || len(all) != clusterbackup.DefaultMinBackups {
		t.Errorf("%d backups remain (%v), want the default minimum", len(all), err)
	}

	if err := clusterbackup.RecordVerification(t.Context(), bucket, record, started); err != nil {
		t.Fatal(err)
	}
	if v, err := server.LastVerification(t.Context(), b); err != nil || v.Backup != record.ID {
		t.Errorf("LastVerification() = %+v, %v, want %s", v, err, record.ID)
	}
}

func TestOlderClientsSeeIncompleteBackupAsFailure(t *testing.T) {
	t.Parallel()
	w := start(t)
	w.Put(&cluster.BackupSchedule{
		ObjectMeta: metav1.ObjectMeta{Name: "nightly", UID: "s"}, Spec: cluster.BackupScheduleSpec{Schedule: "@daily"},
		Status: cluster.BackupScheduleStatus{
			LastBackup: "b2", LastSuccess: metav1.Unix(2000, 0), LastComplete: metav1.Unix(1000, 0),
			Gaps: cluster.BackupGaps{MissingClaims: []string{"shop/data"}, Reason: "node n2 is lost"},
		},
	})
	list, err := w.client.ListBackupSchedules(t.Context(), &skeinv1.ListBackupSchedulesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	info := list.GetSchedules()[0]
	if info.GetError() != "backup b2 lacks the data of shop/data: node n2 is lost" || !info.GetIncomplete() || info.GetLastSuccessUnix() != 1000 {
		t.Errorf("got %v", info)
	}
}
