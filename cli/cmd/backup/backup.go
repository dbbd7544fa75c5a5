// Package backup implements the backup commands, which create, schedule, verify and restore cluster
// backups.
package backup

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

// NewCommand returns the backup command. The commands for a single claim are under "skein volume".
func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "backup",
		Category: cmdutil.GroupCluster,
		Usage:    "create, verify and restore cluster backups",
		Subcommands: []*cli.Command{
			backupCreateCommand(s), backupListCommand(s), backupRestoreCommand(s), backupVerifyCommand(s), backupRemoveCommand(s),
			backupSchedulesCommand(s), backupResumeCommand(s), backupUnscheduleCommand(s),
		},
	}
}
