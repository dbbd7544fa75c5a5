package diagnose

import (
	"context"
	"fmt"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
)

// addBackupScheduleProblems reports the schedules that are paused, or whose last backup failed or is
// overdue. Only administrators see the error, because it may name the bucket.
func (dg *Diagnoser) addBackupScheduleProblems(ctx context.Context, o *Overview) error {
	for _, row := range dg.Cfg.Consensus.Store().List(cluster.KindBackupSchedule, "", "") {
		b, err := object.Decode[cluster.BackupSchedule](row)
		if err != nil {
			return err
		}
		var problem string
		switch {
		case b.Spec.Paused:
			resume := "skein backup resume " + b.Name
			o.add(objectProblem(row.Key, "paused", fmt.Sprintf("backup schedule %s is paused after a restore and creates no backups (run %q)", b.Name, resume)).withRemedy(resume))
			continue
		case b.Status.Error != "" && dg.Allowed(ctx, authz.Action("list", authz.APIGroup, authz.ResourceBackupSchedules)):
			problem = "the last backup failed: " + b.Status.Error
		case b.Status.Error != "":
			problem = "the last backup failed"
		case b.Overdue(dg.Cfg.Now()):
			problem = "a backup is overdue"
		default:
			continue
		}
		text := fmt.Sprintf("backup schedule %s: %s (see \"skein backup schedules\")", b.Name, problem)
		o.add(objectProblem(row.Key, "backup", text).withRemedy("skein backup schedules"))
	}
	return nil
}
