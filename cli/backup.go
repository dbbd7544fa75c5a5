package cli

import "github.com/urfave/cli/v2"

// backupCommand is "skein backup". The commands that back up one claim are under "skein volume".
func (s *session) backupCommand() *cli.Command {
	return &cli.Command{
		Name:     "backup",
		Category: groupCluster,
		Usage:    "back up and restore the whole cluster, and verify backups",
		Subcommands: []*cli.Command{
			s.backupCreateCommand(), s.backupListCommand(), s.backupRestoreCommand(), s.backupVerifyCommand(),
			s.backupSchedulesCommand(), s.backupUnscheduleCommand(),
		},
	}
}
