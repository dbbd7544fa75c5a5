// Package backuphint recommends a backup schedule at the end of the commands that set up a server.
package backuphint

import (
	"context"
	"fmt"
	"io"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Step is the recommendation as an item in a list of next steps.
const Step = `  # Back up every night to another disk; also to sftp:// or s3://.
  skein backup create /mnt/DISK/skein --passphrase-file FILE --schedule @daily
`

// A Cluster lists its backup schedules.
type Cluster interface {
	ListBackupSchedules(context.Context, *skeinv1.ListBackupSchedulesRequest) (*skeinv1.ListBackupSchedulesResponse, error)
}

// Print prints the recommendation if the cluster is known to have no schedule.
func Print(ctx context.Context, w io.Writer, cluster Cluster) {
	const timeout = 5 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	list, err := cluster.ListBackupSchedules(ctx, &skeinv1.ListBackupSchedulesRequest{})
	if err == nil && len(list.GetSchedules()) == 0 {
		fmt.Fprint(w, "\nThe cluster has no backup schedule:\n", Step)
	}
}
