package metrics

import (
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
)

var (
	backupScheduleFamilies families

	clusterBackupSuccess = backupScheduleFamilies.gauge("skein_cluster_backup_last_success_timestamp_seconds", "Unix time at which the schedule's last complete backup finished. Absent before the first one.", "schedule")
	clusterBackupFailed  = backupScheduleFamilies.gauge("skein_cluster_backup_failed", "1 if the schedule's last attempt failed or created an incomplete backup.", "schedule")
	clusterBackupOverdue = backupScheduleFamilies.gauge("skein_cluster_backup_overdue", "1 if a backup is late by more than an hour plus twice the duration of the previous backup.", "schedule")

	clusterBackupMissing  = backupScheduleFamilies.gauge("skein_cluster_backup_missing_claim", "1 for each claim whose data the schedule's last backup lacks.", "schedule", "namespace", "persistentvolumeclaim")
	clusterBackupDamaged  = backupScheduleFamilies.gauge("skein_cluster_backup_damaged_backups", "Number of the schedule's stored backups that are known to be damaged.", "schedule")
	clusterBackupChecked  = backupScheduleFamilies.gauge("skein_cluster_backup_last_check_timestamp_seconds", "Unix time at which the schedule's packs were last compared with their checksums. Absent before the first check.", "schedule")
	clusterBackupVerified = backupScheduleFamilies.gauge("skein_cluster_backup_last_verified_timestamp_seconds", "Unix time at which a backup of the schedule was last verified with the key. Absent before the first verification.", "schedule")
)

// backupSchedules reports the state of scheduled cluster backups.
type backupSchedules struct{ store *state.Store }

func (s backupSchedules) collect(out *sink) {
	for _, row := range s.store.List(cluster.KindBackupSchedule, "", "") {
		b, err := object.Decode[cluster.BackupSchedule](row)
		if err != nil {
			out.fail(err)
			continue
		}
		if complete := b.Status.LastCompleteTime(); !complete.IsZero() {
			out.emit(clusterBackupSuccess, unixTime(complete.Time), b.Name)
		}
		out.emit(clusterBackupFailed, boolToFloat(b.Status.Error != "" || b.Status.Gaps.Incomplete()), b.Name)
		out.emit(clusterBackupOverdue, boolToFloat(b.Overdue(time.Now())), b.Name)
		for _, claim := range b.Status.Gaps.MissingClaims {
			namespace, name, _ := strings.Cut(claim, "/")
			out.emit(clusterBackupMissing, 1, b.Name, namespace, name)
		}

		out.emit(clusterBackupDamaged, float64(b.Status.Damaged), b.Name)
		if !b.Status.Check.Finished.IsZero() {
			out.emit(clusterBackupChecked, unixTime(b.Status.Check.Finished.Time), b.Name)
		}
		if !b.Status.Verified.IsZero() {
			out.emit(clusterBackupVerified, unixTime(b.Status.Verified.Time), b.Name)
		}
	}
}
