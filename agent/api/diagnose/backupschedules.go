package diagnose

import (
	"context"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
)

// addBackupScheduleProblems reports the schedules that are paused, whose last backup failed, is
// incomplete or is overdue, or whose stored backups are damaged. It adds notes about the others too.
func (dg *Diagnoser) addBackupScheduleProblems(ctx context.Context, o *Overview) error {
	for _, row := range dg.Cfg.Consensus.Store().List(cluster.KindBackupSchedule, "", "") {
		b, err := object.Shared[cluster.BackupSchedule](row)
		if err != nil {
			return err
		}
		if b.Spec.Paused {
			resume := "skein backup resume " + b.Name
			o.add(objectProblem(row.Key, "paused", fmt.Sprintf("backup schedule %s is paused after a restore and creates no backups (run %q)", b.Name, resume)).withRemedy(resume))
			continue
		}

		isAdmin := dg.Allowed(ctx, authz.Action("list", authz.APIGroup, authz.ResourceBackupSchedules))
		o.add(backupScheduleProblems(b, dg.Cfg.Now(), isAdmin)...)
		for _, note := range backupScheduleNotes(b, dg.Cfg.Now()) {
			o.Notes = append(o.Notes, "backup schedule "+b.Name+": "+note)
		}
	}
	return nil
}

// backupScheduleProblems includes errors only for administrators, because they may name the destination.
// The problems have no cause, so that a notification names each.
func backupScheduleProblems(b *cluster.BackupSchedule, now time.Time, isAdmin bool) (problems []Problem) {
	add := func(topic, text, detail string) {
		if isAdmin && detail != "" {
			text += ": " + detail
		}
		text = fmt.Sprintf("backup schedule %s: %s (see \"skein backup schedules\")", b.Name, text)
		problems = append(problems, objectProblem(object.KeyOf(b), topic, text).withRemedy("skein backup schedules"))
	}

	status := &b.Status
	switch {
	case status.Error != "":
		add("backup", "the last backup failed", status.Error)
	case b.Overdue(now):
		add("backup", "a backup is overdue", "")
	}
	if status.Gaps.Incomplete() {
		add("incomplete", "the last backup is incomplete; it lacks "+status.Gaps.DescribeMissing(), "")
	}
	if text := status.Gaps.DescribeUndecided(); text != "" {
		add("undecided", text, "")
	}
	if status.Damaged > 0 {
		add("damaged", cluster.DescribeDamaged(status.Damaged), "")
	}
	if status.Check.Error != "" {
		add("check", "the stored packs cannot be checked", status.Check.Error)
	}
	return problems
}

func backupScheduleNotes(b *cluster.BackupSchedule, now time.Time) []string {
	if b.Status.LastBackup == "" {
		return b.Status.DiskNotes(now)
	}
	ago := func(t time.Time) string { return duration.HumanDuration(max(0, now.Sub(t))) + " ago" }

	checks := `no backup has been fully verified (run "skein backup verify" with the key)`
	if verified := b.Status.Verified.Time; !verified.IsZero() {
		checks = "a backup was last fully verified " + ago(verified)
	}
	switch checked := b.Status.Check.Finished.Time; {
	case !b.Spec.Incremental:
	case !b.Spec.CheckPacks:
		checks += "; the packs are not checked (for a weekly check, which downloads them, create the schedule again when all nodes are upgraded)"
	case checked.IsZero():
		checks += "; the packs have not been checked yet"
	default:
		checks += "; the packs were last checked " + ago(checked)
	}
	return slices.Concat(b.Status.DiskNotes(now), b.Status.Gaps.Notes(), []string{checks})
}
