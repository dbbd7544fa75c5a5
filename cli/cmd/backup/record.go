package backup

import (
	"context"
	"time"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// recordTimeout is short, because a backup also works while the cluster has no leader.
const recordTimeout = 5 * time.Second

// recordBackup makes a stored backup the last backup of the claims whose data it has. The backup is
// valid even if that fails.
func recordBackup(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, record *clusterbackup.Record, contents *clusterbackup.Contents) {
	req := &skeinv1.RecordClusterBackupRequest{BackupId: record.ID, AgeMs: max(0, s.Now().Sub(record.Time).Milliseconds()), Groups: contents.Groups()}
	if len(req.GetGroups()) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if _, err := cluster.RecordClusterBackup(ctx, req); err != nil && !client.IsUnimplemented(err) {
		s.Warn([]string{`the backup is stored, but "skein volume ls" will not show it: ` + err.Error()})
	}
}
