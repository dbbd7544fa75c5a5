package clusterbackups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const maxKeepMin = 10000

func seconds(n int64) metav1.Duration {
	return metav1.Duration{Duration: time.Duration(n) * time.Second}
}

// requestedKeep returns the period for which a request keeps every backup, in seconds.
func requestedKeep(req *skeinv1.PutBackupScheduleRequest) int64 {
	return cmp.Or(req.GetRetention().GetKeepSeconds(), req.GetKeepSeconds())
}

func (s *Server) checkRetention(req *skeinv1.PutBackupScheduleRequest) error {
	if keep := requestedKeep(req); keep < 1 || keep > maxKeepSeconds {
		return backend.BadRequest("the retention period must be between one second and 100 years")
	}
	r := req.GetRetention()
	if r == nil {
		return nil
	}

	for _, keep := range []int64{r.GetHourlySeconds(), r.GetDailySeconds(), r.GetMonthlySeconds()} {
		if keep < 0 || keep > maxKeepSeconds {
			return backend.BadRequest("a retention tier must be between zero and 100 years")
		}
		if keep > 0 && len(req.GetKeyFingerprint()) == 0 {
			return backend.BadRequest("retention tiers require an incremental schedule")
		}
	}
	if r.MinCount != nil && (r.GetMinCount() < 1 || r.GetMinCount() > maxKeepMin) {
		return backend.BadRequest("the minimum number of backups must be between 1 and %d", maxKeepMin)
	}
	return nil
}

// mergeRetention applies a request to the retention of the schedule that it replaces. Settings that
// the request omits stay in effect. A user who only changes the credentials, possibly with an older
// CLI, would otherwise lose the older backups at once.
func mergeRetention(old cluster.BackupRetention, req *skeinv1.BackupRetention) (_ cluster.BackupRetention, notices []string) {
	req = cmp.Or(req, &skeinv1.BackupRetention{})
	tier := func(name string, old metav1.Duration, requested *int64) metav1.Duration {
		if requested != nil {
			return seconds(*requested)
		}
		if old.Duration > 0 {
			notices = append(notices, fmt.Sprintf("the %s tier of the replaced schedule stays in effect; to remove it, add --keep-%s 0", name, name))
		}
		return old
	}

	next := cluster.BackupRetention{
		Hourly:  tier("hourly", old.Hourly, req.HourlySeconds),
		Daily:   tier("daily", old.Daily, req.DailySeconds),
		Monthly: tier("monthly", old.Monthly, req.MonthlySeconds),
		Min:     cmp.Or(int(req.GetMinCount()), old.Min),
	}
	if req.MinCount == nil && old.Min > 0 {
		notices = append(notices, fmt.Sprintf("--keep-min %d of the replaced schedule stays in effect", old.Min))
	}
	return next, notices
}

// inheritedStatus returns the part of a replaced schedule's status that describes the stored
// backups. Replacing a schedule therefore neither postpones the check nor hides damage.
func (s *Server) inheritedStatus(old *cluster.BackupSchedule) cluster.BackupScheduleStatus {
	check := old.Status.Check
	check.Due = metav1.NewTime(old.CheckDue(s.Cfg.Now())).Rfc3339Copy()
	check.Error = ""
	disk := old.Status.Disk
	disk.LastBackup = old.Status.LastBackupOnDisk()
	return cluster.BackupScheduleStatus{
		Check: check, Damaged: old.Status.Damaged, Verified: old.Status.Verified, VerifiedBackup: old.Status.VerifiedBackup,
		Disk: disk, AbsentDisks: old.Status.AbsentDisks,
	}
}

func retentionOf(spec *cluster.BackupScheduleSpec) clusterbackup.Retention {
	r := spec.Retention
	return clusterbackup.Retention{
		Keep: spec.Keep.Duration, Hourly: r.Hourly.Duration, Daily: r.Daily.Duration, Monthly: r.Monthly.Duration,
		Min: cmp.Or(r.Min, clusterbackup.DefaultMinBackups),
	}
}

func retentionInfo(spec *cluster.BackupScheduleSpec) *skeinv1.BackupRetention {
	r := retentionOf(spec)
	return &skeinv1.BackupRetention{
		KeepSeconds:    int64(r.Keep / time.Second),
		HourlySeconds:  new(int64(r.Hourly / time.Second)),
		DailySeconds:   new(int64(r.Daily / time.Second)),
		MonthlySeconds: new(int64(r.Monthly / time.Second)),
		MinCount:       new(int64(r.Min)),
	}
}

// PruneBackups deletes the backups that a schedule no longer retains. latest is the ID of the
// schedule's newest backup. Like clusterbackup.Prune, it may return both a result and an error.
func (s *Server) PruneBackups(ctx context.Context, b *cluster.BackupSchedule, latest string) (*clusterbackup.Pruned, error) {
	dest, _, err := s.openSchedule(b)
	if err != nil {
		return nil, err
	}
	pruned, err := clusterbackup.Prune(ctx, dest, latest, retentionOf(&b.Spec))
	if errors.Is(err, s3bucket.ErrLocked) { // a later run removes the locked backup
		err = nil
	}
	if bucket, ok := dest.(*clusterbackup.Bucket); ok {
		err = errors.Join(err, bucket.Reclaim(ctx, latest, s.Cfg.Now(), b.Spec.Keep.Duration))
	}
	return pruned, err
}

func (s *Server) ownerOf(b *cluster.BackupSchedule) clusterbackup.Owner {
	return clusterbackup.Owner{Cluster: s.Cfg.Cluster.ID, Schedule: b.Name}
}

// CheckPacks calls clusterbackup.CheckPacks for a schedule.
func (s *Server) CheckPacks(ctx context.Context, b *cluster.BackupSchedule, cursor string, limit time.Duration) (clusterbackup.PackCheck, error) {
	dest, _, err := s.openSchedule(b)
	if err != nil {
		return clusterbackup.PackCheck{Cursor: cursor}, err
	}
	share := clusterbackup.Share{Offset: b.Status.Check.Offset, Percent: b.Spec.CheckedPercent()}
	return clusterbackup.CheckPacks(ctx, dest, s.ownerOf(b), share, cursor, limit)
}

// LastVerification calls clusterbackup.LastVerification for a schedule.
func (s *Server) LastVerification(ctx context.Context, b *cluster.BackupSchedule) (clusterbackup.Verification, error) {
	dest, _, err := s.openSchedule(b)
	if err != nil {
		return clusterbackup.Verification{}, err
	}
	return clusterbackup.LastVerification(ctx, dest, s.ownerOf(b))
}
