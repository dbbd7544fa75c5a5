package backup

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/clusterbackup"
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
	case !c.Bool("incremental"):
		return nil, clierr.Usage("", "%s requires --incremental", flag)
	case d <= keep:
		s.Warn([]string{fmt.Sprintf("%s %s has no effect, because every backup is kept for %s; set a shorter --keep", flag, c.String(name), c.String("keep"))})
	}
	return new(int64(d / time.Second)), nil
}

// setRetention adds r to a request. It fails if the cluster does not support r.
func setRetention(ctx context.Context, cluster *client.Cluster, req *skeinv1.PutBackupScheduleRequest, r *skeinv1.BackupRetention) error {
	if r == nil {
		return nil
	}
	out, err := cluster.ListBackupSchedules(ctx, &skeinv1.ListBackupSchedulesRequest{})
	if err != nil {
		return needsUpgrade(err)
	}
	if !out.GetSupportsRetention() {
		return clierr.Failed("upgrade every node, or use only --keep", "the cluster runs a version that does not support retention tiers or --keep-min; nothing was changed")
	}

	req.Retention = r
	req.KeepSeconds = 0 // see PutBackupScheduleRequest.Retention
	return nil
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
	if r.Schedule == "" || !isBucket(location.name) { // a directory is a copy, which no schedule reads
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := clusterbackup.RecordVerification(ctx, location, r, s.Now()); err != nil {
		fmt.Fprintf(s.Stderr, "note: \"skein status\" will not show this verification, because it cannot be recorded in the bucket: %s\n", textutil.Sanitize(err.Error()))
	}
}
