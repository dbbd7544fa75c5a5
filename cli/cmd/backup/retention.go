package backup

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// firstRetentionFlag returns the name of a flag that is set and requires --schedule, or "".
func firstRetentionFlag(c *cli.Context) string {
	for _, name := range []string{"keep", "keep-hourly", "keep-daily", "keep-monthly", "keep-min"} {
		if c.IsSet(name) {
			return name
		}
	}
	return ""
}

// replacedSchedule returns the schedule that a new one replaces, or nil. The list omits endpoints, so
// it chooses the longest retention if several servers have a bucket of that name.
func replacedSchedule(schedules []*skeinv1.BackupScheduleInfo, destination, namespace string) (found *skeinv1.BackupScheduleInfo) {
	for _, b := range schedules {
		matches := path.Clean(b.GetDestination()) == path.Clean(destination) && b.GetNamespace() == namespace
		if matches && b.GetKeepSeconds() > found.GetKeepSeconds() {
			found = b
		}
	}
	return found
}

// setCheckPercent adds --check-percent to a request.
func setCheckPercent(c *cli.Context, req *skeinv1.PutBackupScheduleRequest) error {
	percent := c.Int("check-percent")
	switch {
	case !c.IsSet("check-percent"):
		return nil
	case percent < 0 || percent > 100:
		return clierr.Usage("", "--check-percent must be between 0 and 100")
	}
	req.CheckPercent = new(int32(percent))
	return nil
}

// readRetention returns nil if only --keep applies, which every release supports.
func readRetention(s *cmdutil.Session, c *cli.Context, keep time.Duration) (*skeinv1.BackupRetention, error) {
	r := &skeinv1.BackupRetention{KeepSeconds: int64(keep / time.Second)}
	var err error
	if r.HourlySeconds, err = readTier(s, c, "keep-hourly", keep); err != nil {
		return nil, err
	}
	if r.DailySeconds, err = readTier(s, c, "keep-daily", keep); err != nil {
		return nil, err
	}
	if r.MonthlySeconds, err = readTier(s, c, "keep-monthly", keep); err != nil {
		return nil, err
	}

	if c.IsSet("keep-min") {
		if c.Int("keep-min") < 1 {
			return nil, clierr.Usage("", "--keep-min must be at least 1")
		}
		r.MinCount = new(int64(c.Int("keep-min")))
	}
	if r.HourlySeconds == nil && r.DailySeconds == nil && r.MonthlySeconds == nil && r.MinCount == nil {
		return nil, nil
	}
	return r, nil
}

// readTier returns the seconds of a tier, or nil if its flag is not set.
func readTier(s *cmdutil.Session, c *cli.Context, name string, keep time.Duration) (*int64, error) {
	if !c.IsSet(name) {
		return nil, nil
	}
	flag := "--" + name
	d, err := cmdutil.ParseDuration(flag, c.String(name))
	switch {
	case err != nil:
		return nil, err
	case c.String(name) == "": // an unset variable in a script must not remove the tier
		return nil, clierr.Usage("use 0 to remove the tier", "%s requires a duration", flag)
	case d == 0:
	case d < time.Hour && strings.HasSuffix(c.String(name), "m"):
		s.Warn([]string{fmt.Sprintf("%s %s keeps backups for less than an hour; m means minutes; for six months, use 180d", flag, c.String(name))})
	case d <= keep:
		s.Warn([]string{fmt.Sprintf("%s %s has no effect, because every backup is kept for %s; set a shorter --keep", flag, c.String(name), textutil.Age(keep))})
	}
	return new(int64(d / time.Second)), nil
}

// keepCell describes a schedule's retention, as in "24h,daily=30d".
func keepCell(b *skeinv1.BackupScheduleInfo) string {
	age := func(seconds int64) string { return textutil.Age(time.Duration(seconds) * time.Second) }
	text := age(b.GetKeepSeconds())
	addTier := func(name string, seconds int64) {
		if seconds > 0 {
			text += "," + name + "=" + age(seconds)
		}
	}

	r := b.GetRetention()
	addTier("hourly", r.GetHourlySeconds())
	addTier("daily", r.GetDailySeconds())
	addTier("monthly", r.GetMonthlySeconds())
	if n := r.GetMinCount(); n > 0 && n != clusterbackup.DefaultMinBackups {
		text += fmt.Sprintf(",min=%d", n)
	}
	return text
}

// recordVerification reports to a backup's schedule that the backup was fully verified. A failure
// is only a note, because verifying needs no write access.
func recordVerification(ctx context.Context, s *cmdutil.Session, location *backupLocation, r *clusterbackup.Record) {
	if r.Schedule == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if !isBucket(location.name) {
		if _, err := clusterbackup.MarkID(ctx, location); errors.Is(err, clusterbackup.ErrUnmarked) {
			return // a copy, which no schedule reads
		}
	}

	if err := clusterbackup.RecordVerification(ctx, location, r, s.Now()); err != nil {
		fmt.Fprintf(s.Stderr, "note: \"skein status\" will not show this verification, because it cannot be recorded in the destination: %s\n", textutil.Sanitize(err.Error()))
	}
}
