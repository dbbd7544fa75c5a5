package agent

import (
	"context"

	"github.com/skein-dev/skein/agent/object/cluster"
)

// scheduledBackups lets the leader run backups through the API server. The indirection is needed
// because the server is created after the leader.
type scheduledBackups struct{ agent *Agent }

func (s scheduledBackups) CreateBackup(ctx context.Context, b *cluster.BackupSchedule) (string, []string, error) {
	return s.agent.api.ClusterBackups.CreateBackup(ctx, b)
}

func (s scheduledBackups) PruneBackups(ctx context.Context, b *cluster.BackupSchedule, latest string) ([]string, error) {
	return s.agent.api.ClusterBackups.PruneBackups(ctx, b, latest)
}
