package metrics

import (
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/headroom"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var (
	volumeFamilies families

	volumeCapacity   = volumeFamilies.gauge("kubelet_volume_stats_capacity_bytes", "Size of the claim's volume.", "namespace", "persistentvolumeclaim")
	volumeUsed       = volumeFamilies.gauge("kubelet_volume_stats_used_bytes", "Bytes in use. This can exceed the capacity if the file system has no quotas.", "namespace", "persistentvolumeclaim")
	volumeAvailable  = volumeFamilies.gauge("kubelet_volume_stats_available_bytes", "Unused capacity of the volume, or the free space on the disk if that is smaller.", "namespace", "persistentvolumeclaim")
	volumeInodesUsed = volumeFamilies.gauge("kubelet_volume_stats_inodes_used", "Files and directories in the volume. Reported only for mirrored volumes, and on file systems with project quotas.", "namespace", "persistentvolumeclaim")

	backupFamilies families

	backupTime          = backupFamilies.gauge("skein_volume_backup_timestamp_seconds", "Unix time at which the data in the claim's last backup was captured; 0 if there is no backup.", "namespace", "persistentvolumeclaim")
	backupSize          = backupFamilies.gauge("skein_volume_backup_size_bytes", "Size of the last backup's archive.", "namespace", "persistentvolumeclaim")
	backupFailed        = backupFamilies.gauge("skein_volume_backup_failed", "1 if the last scheduled backup failed.", "namespace", "persistentvolumeclaim")
	backupOverdue       = backupFamilies.gauge("skein_volume_backup_overdue", "1 if a scheduled backup should have finished by now.", "namespace", "persistentvolumeclaim")
	backupDamaged       = backupFamilies.gauge("skein_volume_backup_damaged", "1 if a verification has failed and no full backup has been taken since.", "namespace", "persistentvolumeclaim")
	backupUnverifiable  = backupFamilies.gauge("skein_volume_backup_unverifiable", "1 if the scheduled verification could not run.", "namespace", "persistentvolumeclaim")
	backupVerifiedTime  = backupFamilies.gauge("skein_volume_backup_verified_timestamp_seconds", "Unix time of the last verification if it passed, and 0 otherwise.", "namespace", "persistentvolumeclaim")
	backupRestoreTested = backupFamilies.gauge("skein_volume_backup_restore_tested", "1 if the last verification included a test restore.", "namespace", "persistentvolumeclaim")
)

// volumeStats reports how full the volumes of this node are.
type volumeStats struct {
	read func() (*storage.VolumeAssignment, *skeinv1.VolumeUsageResponse, error)
}

func (v *volumeStats) collect(out *sink) {
	if v.read == nil {
		return
	}
	assignment, usage, err := v.read()
	if err != nil {
		out.fail(err)
		return
	}
	for _, u := range usage.GetVolumes() {
		volume, assigned := assignment.Volumes[u.GetId()]
		free := usage.GetFreeBytes()
		if mirror, ok := assignment.Mirrors[u.GetId()]; ok && !assigned && u.GetLimitBytes() > 0 {
			// The volume has its own file system, whose space is reserved unless it is thin.
			volume = storage.NodeVolume{Claim: mirror.Claim, Size: u.GetLimitBytes()}
			assigned = true
			if mirror.Record.Thin {
				free -= headroom.ForWrites(usage.GetDiskBytes())
			} else {
				free = u.GetLimitBytes()
			}
		}
		if _, deleted := assignment.Deleted[u.GetId()]; !assigned || deleted || volume.Owner != "" || u.GetDeleted() {
			continue
		}
		namespace, claim, _ := strings.Cut(volume.Claim, "/")
		out.emit(volumeCapacity, float64(volume.Size), namespace, claim)
		out.emit(volumeUsed, float64(u.GetBytes()), namespace, claim)
		out.emit(volumeAvailable, float64(max(0, min(volume.Size-u.GetBytes(), free))), namespace, claim)
		if u.GetFiles() > 0 || u.GetLimitBytes() > 0 { // a volume with a limit is counted, and may be empty
			out.emit(volumeInodesUsed, float64(u.GetFiles()), namespace, claim)
		}
	}
}

// backups reports on the claims that have a backup or a backup problem.
func (s *sink) backups(store *state.Store, claims []object.Object) {
	seconds := func(t time.Time) float64 {
		if t.IsZero() {
			return 0
		}
		return unixTime(t)
	}
	for _, claim := range claims {
		namespace := claim.GetNamespace()
		name := claim.GetName()
		m, err := object.BackupMemberOf(store, namespace, name)
		if err != nil {
			s.fail(err)
		}
		if m == nil || m.Status.Info() == nil {
			continue
		}
		s.emit(backupTime, seconds(m.Status.DataTime()), namespace, name)
		s.emit(backupSize, float64(m.Status.Bytes), namespace, name)
		s.emit(backupFailed, boolToFloat(m.Status.Problem != ""), namespace, name)
		s.emit(backupOverdue, boolToFloat(!m.Status.Overdue.IsZero()), namespace, name)
		s.emit(backupDamaged, boolToFloat(m.Status.Damage != ""), namespace, name)
		s.emit(backupUnverifiable, boolToFloat(m.Status.VerifyProblem != ""), namespace, name)
		s.emit(backupVerifiedTime, seconds(m.Status.Verified), namespace, name)
		s.emit(backupRestoreTested, boolToFloat(m.Status.RestoreTested), namespace, name)
	}
}
