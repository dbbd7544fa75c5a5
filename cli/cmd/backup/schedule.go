package backup

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func backupSchedulesCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "schedules", Usage: "list backup schedules and their latest results",
		UsageText: "skein backup schedules",
		Description: "Requires the admin role. VERIFIED is the time since \"skein backup verify\" last decrypted " +
			"and checked one of the schedule's backups. CHECKED is the time since the weekly check of the " +
			"checksums. A schedule of release 0.4.0 gets that check when you " +
			"create it again.",
		Flags:  backupOutputFlags(),
		Action: s.Action(listBackupSchedules),
	}
}

func backupUnscheduleCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "unschedule", ArgsUsage: "NAME|DESTINATION", Usage: "remove a backup schedule, keeping its backups",
		UsageText: `skein backup unschedule /mnt/usb/skein
skein backup unschedule s3://bucket/skein -n shop  a namespace's schedule`,
		Description: "Requires the admin role.",
		Action:      s.Action(deleteBackupSchedule),
	}
}

// scheduleFlags returns the flags of "backup create" that configure a schedule and its destination.
func scheduleFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "schedule", Usage: "have the cluster back up on a `CRON` schedule, in UTC unless it starts with TZ=ZONE"},
		&cli.StringFlag{Name: "keep", Value: "30d", Usage: "with --schedule, keep every scheduled backup for `DURATION`"},
		&cli.StringFlag{Name: "keep-hourly", Usage: "with --schedule, also keep the first backup of each hour for `DURATION`"},
		&cli.StringFlag{Name: "keep-daily", Usage: "with --schedule, also keep the first backup of each day for `DURATION`"},
		&cli.StringFlag{Name: "keep-monthly", Usage: "with --schedule, also keep the first backup of each month for `DURATION`"},
		&cli.IntFlag{Name: "keep-min", Value: clusterbackup.DefaultMinBackups, Usage: "with --schedule, keep the newest `N` complete backups at any age"},
		&cli.IntFlag{Name: "check-percent", Usage: "with --schedule, download and check `N` percent of the data each week; 0 disables the check (default: 10)"},
		&cli.StringFlag{Name: "node", Usage: "with --schedule, the `NODE` that has the directory (default: this computer, or the only node)"},
		&cli.StringFlag{Name: "host-key", Usage: "with --schedule, accept only the SFTP server whose key has `FINGERPRINT`, even if the key has changed"},
		&cli.BoolFlag{Name: "new-destination", Usage: "use a directory that had backups and now has none, such as that of a new disk"},
	}
}

func scheduleClusterBackup(s *cmdutil.Session, c *cli.Context, location *backupLocation) error {
	if err := location.checkDestinationFlags(c); err != nil {
		return err
	}
	keep, err := cmdutil.ParseDuration("--keep", c.String("keep"))
	if err != nil {
		return err
	}
	var bucket s3bucket.Config
	if isBucket(location.name) {
		if bucket, err = bucketConfig(); err != nil {
			return err
		}
	}
	keys, err := readBackupKeys(c)
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	existing, err := cluster.ListBackupSchedules(c.Context, &skeinv1.ListBackupSchedulesRequest{})
	if err != nil {
		return err
	}
	old := replacedSchedule(existing.GetSchedules(), canonicalName(location.name), backupNamespace(s, c))
	if old != nil && !c.IsSet("keep") {
		keep = time.Duration(old.GetKeepSeconds()) * time.Second
	}
	retention, err := readRetention(s, c, keep)
	if err != nil {
		return err
	}

	inc, err := keys.incremental(c.Context, cluster)
	if err != nil {
		return err
	}
	key, err := keys.newKey()
	if err != nil {
		return err
	}
	req := &skeinv1.PutBackupScheduleRequest{
		Destination: canonicalName(location.name), Namespace: backupNamespace(s, c), Schedule: c.String("schedule"), KeepSeconds: int64(keep / time.Second),
		Endpoint: bucket.Endpoint, Region: bucket.Region, AccessKey: bucket.AccessKey, SecretKey: bucket.SecretKey, SessionToken: bucket.SessionToken,
		CaBundle: bucket.CABundle, AddressingStyle: bucket.AddressingStyle,
		Recipient: key.Recipient, EncryptedKey: key.Encrypted, KeyFingerprint: inc.Fingerprint, KeepChosen: new(c.IsSet("keep")),
		PassphraseFile: passphrasePath(c), Exclude: excludePatterns(c), ExcludeChosen: c.IsSet("exclude"),
	}
	if err := setCheckPercent(c, req); err != nil {
		return err
	}
	if retention != nil {
		req.Retention = retention
		req.KeepSeconds = 0 // see PutBackupScheduleRequest.Retention
	}
	if !isBucket(location.name) {
		if req.Target, err = location.prepareSchedule(s, c); err != nil {
			return err
		}
	}

	out, err := cluster.PutBackupSchedule(c.Context, req)
	if err != nil {
		return err
	}
	s.Warn(out.GetNotices())
	if bucket.SessionToken != "" {
		s.Warn([]string{"AWS_SESSION_TOKEN is set; the backups will fail when these credentials expire"})
	}
	action := "created"
	info := out.GetSchedule()
	if out.GetReplaced() {
		action = "replaced"
	}
	printHostPaths(s, c, cluster, info)
	fmt.Fprintf(s.Text(), "backup schedule %s %s: %s to %s\n", textutil.Sanitize(info.GetName()), action, backupScope(info.GetNamespace()),
		textutil.Sanitize(describeDestination(info.GetDestination(), info.GetTarget())))
	if key := info.GetTarget().GetHostKey(); key != "" {
		fmt.Fprintf(s.Stderr, "the schedule accepts only the host key %s\n", textutil.Sanitize(key))
	}
	fmt.Fprintln(s.Stderr, s.Qualify("the first backup starts now; run \"skein backup schedules\" to see the result"))
	return nil
}

type listedSchedule struct {
	Name        string    `json:"name"`
	Destination string    `json:"destination"`
	Node        string    `json:"node,omitempty"`
	Namespace   string    `json:"namespace,omitempty"`
	Schedule    string    `json:"schedule"`
	KeepSeconds int64     `json:"keepSeconds"`
	Incremental bool      `json:"incremental,omitempty"`
	Status      string    `json:"status"`
	LastBackup  string    `json:"lastBackup,omitempty"`
	LastSuccess time.Time `json:"lastSuccess,omitzero"`
	Next        time.Time `json:"next,omitzero"`
	Error       string    `json:"error,omitempty"`

	HostKey       string `json:"hostKey,omitempty"`
	AuthorizedKey string `json:"authorizedKey,omitempty"`

	KeepHourlySeconds  int64 `json:"keepHourlySeconds,omitempty"`
	KeepDailySeconds   int64 `json:"keepDailySeconds,omitempty"`
	KeepMonthlySeconds int64 `json:"keepMonthlySeconds,omitempty"`
	KeepMin            int64 `json:"keepMin,omitempty"`

	Missing       []string `json:"missing,omitempty"`
	MissingImages []string `json:"missingImages,omitempty"`
	MissingPaths  []string `json:"missingPaths,omitempty"`
	Exclude       []string `json:"exclude,omitempty"`
	Unfrozen      []string `json:"unfrozen,omitempty"`
	HostPaths     []string `json:"hostPaths,omitempty"`

	Verified       time.Time `json:"verified,omitzero"`
	VerifiedBackup string    `json:"verifiedBackup,omitempty"`
	PacksChecked   time.Time `json:"packsChecked,omitzero"`
	CheckError     string    `json:"checkError,omitempty"`
	DamagedBackups int64     `json:"damagedBackups,omitempty"`
	CheckPercent   *int32    `json:"checkPercent,omitempty"`
}

func backupSchedules(s *cmdutil.Session, c *cli.Context) (*client.Cluster, []*skeinv1.BackupScheduleInfo, error) {
	cluster, err := s.Connect(c)
	if err != nil {
		return nil, nil, err
	}
	out, err := cluster.ListBackupSchedules(c.Context, &skeinv1.ListBackupSchedulesRequest{})
	return cluster, out.GetSchedules(), err
}

func listBackupSchedules(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	if err := checkBackupOutput(c); err != nil {
		return err
	}
	_, schedules, err := backupSchedules(s, c)
	if err != nil {
		return err
	}
	unix := func(seconds int64) time.Time {
		if seconds == 0 {
			return time.Time{}
		}
		return time.Unix(seconds, 0).UTC()
	}
	since := func(seconds int64) string {
		if seconds == 0 {
			return textutil.OrNone("")
		}
		return textutil.Age(s.Now().Sub(unix(seconds)))
	}

	items := []listedSchedule{}
	var rows [][]string
	for _, b := range schedules {
		r := b.GetRetention()
		items = append(items, listedSchedule{
			Name: b.GetName(), Destination: b.GetDestination(), Namespace: b.GetNamespace(), Schedule: b.GetSchedule(), KeepSeconds: b.GetKeepSeconds(),
			Status: scheduleStatus(b), LastBackup: b.GetLastBackup(), LastSuccess: unix(b.GetLastSuccessUnix()), Next: unix(b.GetNextUnix()), Error: b.GetError(),
			Incremental: b.GetIncremental(), Node: b.GetTarget().GetNode(), HostKey: b.GetTarget().GetHostKey(), AuthorizedKey: b.GetTarget().GetAuthorizedKey(),

			KeepHourlySeconds: r.GetHourlySeconds(), KeepDailySeconds: r.GetDailySeconds(), KeepMonthlySeconds: r.GetMonthlySeconds(), KeepMin: r.GetMinCount(),
			Missing: b.GetMissingClaims(), MissingImages: b.GetMissingImages(), Unfrozen: b.GetUnfrozenClaims(), HostPaths: b.GetHostPaths(),
			Verified: unix(b.GetVerifiedUnix()), VerifiedBackup: b.GetVerifiedBackup(),
			PacksChecked: unix(b.GetPacksCheckedUnix()), CheckError: b.GetCheckError(), DamagedBackups: b.GetDamagedBackups(),
			CheckPercent: b.CheckPercent, MissingPaths: b.GetMissingPaths(), Exclude: b.GetExclude(),
		})
		rows = append(rows, []string{
			textutil.Sanitize(b.GetName()), destinationCell(b), namespaceCell(b.GetNamespace()), textutil.Sanitize(b.GetSchedule()),
			keepCell(b), textutil.OrNone(textutil.Sanitize(b.GetLastBackup())), scheduleStatus(b), since(b.GetVerifiedUnix()), since(b.GetPacksCheckedUnix()),
		})

		s.Warn(scheduleWarnings(b))
		for _, note := range b.GetNotes() {
			fmt.Fprintf(s.Stderr, "note: schedule %s: %s\n", textutil.Sanitize(b.GetName()), textutil.Sanitize(note))
		}
	}
	columns := []string{"NAME", "DESTINATION", "NAMESPACE", "SCHEDULE", "KEEP", "LAST BACKUP", "STATUS", "VERIFIED", "CHECKED"}
	return printBackupList(s, c, items, columns, rows, "no backup schedules")
}

func destinationCell(b *skeinv1.BackupScheduleInfo) string {
	if node := b.GetTarget().GetNode(); node != "" {
		return textutil.Sanitize(node + ":" + b.GetDestination())
	}
	return textutil.Sanitize(b.GetDestination())
}

func scheduleWarnings(b *skeinv1.BackupScheduleInfo) (warnings []string) {
	switch {
	case b.GetIncomplete():
		warnings = append(warnings, fmt.Sprintf("the last backup for schedule %s is incomplete: %s", b.GetName(), b.GetError()))
	case b.GetError() != "":
		warnings = append(warnings, fmt.Sprintf("the last backup for schedule %s failed: %s", b.GetName(), b.GetError()))
	}
	if n := b.GetDamagedBackups(); n > 0 {
		warnings = append(warnings, fmt.Sprintf(
			"schedule %s has %s; new backups store the damaged data again. List the damage with \"skein backup ls %s\"; "+
				"it is reported until those backups expire or you delete them",
			b.GetName(), pluralize(int(n), "damaged backup"), textutil.ShellQuote(b.GetDestination())))
	}
	if b.GetCheckError() != "" {
		warnings = append(warnings, fmt.Sprintf("the packs of schedule %s cannot be checked: %s", b.GetName(), b.GetCheckError()))
	}
	return warnings
}

func scheduleStatus(b *skeinv1.BackupScheduleInfo) string {
	switch {
	case b.GetPaused():
		return "Paused"
	case b.GetError() != "" && !b.GetIncomplete():
		return "Failed"
	case b.GetOverdue():
		return "Overdue"
	case b.GetIncomplete():
		return "Incomplete"
	case b.GetDamagedBackups() > 0:
		return "Damaged"
	case b.GetCheckError() != "":
		return "Unchecked"
	case b.GetLastBackup() == "":
		return "Pending"
	}
	return "OK"
}

func deleteBackupSchedule(s *cmdutil.Session, c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return clierr.MissingArg(c, "a schedule name or destination")
	case c.NArg() > 1:
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	cluster, schedules, err := backupSchedules(s, c)
	if err != nil {
		return err
	}
	name := c.Args().First()
	if strings.Contains(name, "/") {
		namespace := backupNamespace(s, c)
		schedules = slices.DeleteFunc(schedules, func(b *skeinv1.BackupScheduleInfo) bool {
			return b.GetDestination() != canonicalName(name) || b.GetNamespace() != namespace
		})
		if len(schedules) != 1 {
			return clierr.Failed("specify the schedule by name; run \"skein backup schedules\" to list the names", "%d schedules back up %s to %s", len(schedules), backupScope(namespace), name)
		}
		name = schedules[0].GetName()
	}
	if _, err := cluster.DeleteBackupSchedule(c.Context, &skeinv1.DeleteBackupScheduleRequest{Name: name}); err != nil {
		return err
	}
	fmt.Fprintf(s.Text(), "backup schedule %s removed; its backups stay in the destination\n", textutil.Sanitize(name))
	return nil
}
