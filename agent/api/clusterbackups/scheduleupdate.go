package clusterbackups

import (
	"context"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const minutesHint = "m means minutes; for six months, use 180d"

func (s *Server) validateCheckPercent(req *skeinv1.PutBackupScheduleRequest) error {
	switch percent := req.GetCheckPercent(); {
	case req.CheckPercent == nil:
		return nil
	case percent < 0 || percent > 100:
		return backend.BadRequest("the share of the weekly check must be between 0 and 100 percent")
	case percent > 0 && len(req.GetKeyFingerprint()) == 0:
		return backend.BadRequest("the weekly check requires an incremental schedule")
	}
	return nil
}

// mergeSettings completes next with the optional settings of a request. Those that the request omits
// come from the replaced schedule, which may be nil.
func mergeSettings(next *cluster.BackupScheduleSpec, replaced *cluster.BackupSchedule, req *skeinv1.PutBackupScheduleRequest) (notices []string) {
	old := *next
	if replaced != nil {
		old = replaced.Spec
	}
	next.Retention, notices = mergeRetention(old.Retention, req.GetRetention())

	switch {
	case req.KeepChosen == nil:
		next.Keep.Duration = max(next.Keep.Duration, old.Keep.Duration)
	case !req.GetKeepChosen():
		next.Keep = old.Keep
	}

	next.CheckPercent = old.CheckPercent
	if req.CheckPercent != nil {
		next.CheckPercent = new(int(req.GetCheckPercent()))
	}
	if next.CheckPercent != nil && *next.CheckPercent == 0 {
		next.CheckPacks = false
	}

	if old.Incremental && !next.Incremental {
		notices = append(notices, "this schedule stores all data again each week, because it was created by an older CLI; to change that, create it with the CLI of the cluster's release")
	}
	return notices
}

// A period is one of the durations of a retention, before and after a change.
type period struct {
	flag      string
	old, next time.Duration
	spacing   time.Duration // between the backups that it keeps
}

// mayMeanMonths reports whether the period is a number of minutes that keeps almost no backups. In
// restic and Borg, the unit m means months.
func (p period) mayMeanMonths() bool {
	inMinutes := p.next > 0 && p.next < time.Hour && p.next%time.Minute == 0
	return inMinutes && p.next < clusterbackup.DefaultMinBackups*p.spacing
}

// reviewRetention compares the retention of a schedule with its interval and with the replaced
// schedule, which may be nil. It fails if a probable mistake in a unit would delete backups.
func (s *Server) reviewRetention(ctx context.Context, b, replaced *cluster.BackupSchedule) (notices []string, _ error) {
	cron, err := cluster.ParseBackupSchedule(b.Spec.Schedule)
	if err != nil {
		return nil, err
	}
	run := cron.Next(s.Cfg.Now())
	interval := cron.Next(run).Sub(run)

	next := retentionOf(&b.Spec)
	var old clusterbackup.Retention
	if replaced != nil {
		old = retentionOf(&replaced.Spec)
	}
	all := period{"--keep", old.Keep, next.Keep, interval}
	tiers := []period{
		{"--keep-hourly", old.Hourly, next.Hourly, time.Hour},
		{"--keep-daily", old.Daily, next.Daily, 24 * time.Hour},
		{"--keep-monthly", old.Monthly, next.Monthly, 30 * 24 * time.Hour},
	}
	if b.Spec.Retention == (cluster.BackupRetention{}) { // otherwise the user relies on the other rules
		notices = shortPeriodNotices(all)
	}

	// A new schedule takes over the backups of a removed one.
	shorter := replaced == nil || next.Min < old.Min
	mistake := ""
	for _, p := range append(tiers, all) {
		if replaced != nil && p.next >= p.old {
			continue
		}
		shorter = true
		if p.mayMeanMonths() {
			mistake = fmt.Sprintf("%s %dm", p.flag, p.next/time.Minute)
		}
	}
	if !shorter {
		return notices, nil
	}

	expiring, stored, err := s.countExpiring(ctx, b)
	switch {
	case err != nil && mistake != "":
		return nil, refuse(minutesHint, "cannot count the backups that %s would delete: %v; nothing was changed", mistake, err)
	case err != nil:
		return append(notices, fmt.Sprintf("cannot count the backups that this retention will delete: %v", err)), nil
	case expiring == 0:
		return notices, nil
	case mistake != "":
		return nil, refuse(minutesHint+"; to delete the backups, use 1s", "%s would delete %d of the %d stored backups; nothing was changed", mistake, expiring, stored)
	}
	return append(notices, fmt.Sprintf("this retention will delete %d of the %d stored backups once the next backup is complete", expiring, stored)), nil
}

func shortPeriodNotices(p period) []string {
	text := fmt.Sprintf("%s %s keeps only the newest %d backups, because the schedule runs every %s",
		p.flag, duration.HumanDuration(p.next), clusterbackup.DefaultMinBackups, duration.HumanDuration(p.spacing))
	switch {
	case p.mayMeanMonths():
		return []string{text + "; " + minutesHint}
	case p.next < p.spacing:
		return []string{text}
	}
	return nil
}

func (s *Server) countExpiring(ctx context.Context, b *cluster.BackupSchedule) (expiring, stored int, _ error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	dest, _, err := s.openSchedule(b)
	if err != nil {
		return 0, 0, err
	}
	return clusterbackup.CountExpiring(ctx, dest, s.ownerOf(b), retentionOf(&b.Spec), s.Cfg.Now())
}
