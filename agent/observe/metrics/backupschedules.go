package metrics

import (
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
)

var (
	backupScheduleFamilies families

	clusterBackupSuccess = backupScheduleFamilies.gauge("skein_cluster_backup_last_success_timestamp_seconds", "Unix time at which the schedule's last successful backup completed. Absent before the first one.", "schedule")
	clusterBackupFailed  = backupScheduleFamilies.gauge("skein_cluster_backup_failed", "1 if the schedule's last attempt failed.", "schedule")
	clusterBackupOverdue = backupScheduleFamilies.gauge("skein_cluster_backup_overdue", "1 if a backup is late by more than an hour plus twice the duration of the previous backup.", "schedule")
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
		if !b.Status.LastSuccess.IsZero() {
			out.emit(clusterBackupSuccess, unixTime(b.Status.LastSuccess.Time), b.Name)
		}
		out.emit(clusterBackupFailed, boolToFloat(b.Status.Error != ""), b.Name)
		out.emit(clusterBackupOverdue, boolToFloat(b.Overdue(time.Now())), b.Name)
	}
}
