// Package backup implements the backup commands, which create, schedule, verify and restore cluster
// backups.
package backup

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

// NewCommand is "skein backup". The commands that back up one claim are under "skein volume".
func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "backup",
		Category: cmdutil.GroupCluster,
		Usage:    "back up and restore the whole cluster, and verify backups",
		Subcommands: []*cli.Command{
			backupCreateCommand(s), backupListCommand(s), backupRestoreCommand(s), backupVerifyCommand(s),
			backupSchedulesCommand(s), backupUnscheduleCommand(s),
		},
	}
}
