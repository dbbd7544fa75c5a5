package backup

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func backupResumeCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "resume", ArgsUsage: "[NAME…]", Usage: "resume the backup schedules that a restore has paused",
		UsageText: `skein backup resume                   resume all schedules
skein backup resume cluster-1a2b3c4d  resume one schedule`,
		Description: "Requires the admin role. Resume a schedule only if the original cluster no longer " +
			"uses its destination, because a restore uses the newest backup there.",
		Action: s.Action(resumeBackupSchedules),
	}
}

func resumeBackupSchedules(s *cmdutil.Session, c *cli.Context) error {
	cluster, schedules, err := backupSchedules(s, c)
	if err != nil {
		return err
	}
	names := c.Args().Slice()
	for _, b := range schedules {
		if b.GetPaused() && !c.Args().Present() {
			names = append(names, b.GetName())
		}
	}
	if len(names) == 0 {
		fmt.Fprintln(s.Stderr, "no backup schedule is paused")
	}
	var failures []error
	for _, name := range names {
		switch out, err := cluster.ResumeBackupSchedule(c.Context, &skeinv1.ResumeBackupScheduleRequest{Name: name}); {
		case err != nil:
			failures = append(failures, err)
		case out.GetResumed():
			fmt.Fprintf(s.Text(), "backup schedule %s resumed; a backup starts now\n", textutil.Sanitize(name))
		default:
			fmt.Fprintf(s.Text(), "backup schedule %s is not paused\n", textutil.Sanitize(name))
		}
	}
	return clierr.Join(failures)
}
