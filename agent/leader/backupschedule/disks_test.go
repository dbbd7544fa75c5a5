package backupschedule_test

import (
	"context"

	"github.com/skein-dev/skein/agent/object/cluster"
)

// InspectDisk is never called for a bucket.
func (r *runner) InspectDisk(context.Context, *cluster.BackupSchedule) (cluster.BackupDisk, error) {
	return cluster.BackupDisk{}, r.log("inspect")
}
