package agent

import (
	"context"

	clusterobject "github.com/skein-dev/skein/agent/object/cluster"
)

func (s scheduledBackups) InspectDisk(ctx context.Context, b *clusterobject.BackupSchedule) (clusterobject.BackupDisk, error) {
	return s.api().ClusterBackups.InspectDisk(ctx, b)
}
