package cli

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *session) backupSchedulesCommand() *cli.Command {
	return &cli.Command{
		Name: "schedules", Usage: "list the schedules of cluster backups, with their last results",
		UsageText:   "skein backup schedules",
		Description: "Requires the role admin.",
		Flags:       backupOutputFlags(),
		Action:      s.listBackupSchedules,
	}
}

func (s *session) backupUnscheduleCommand() *cli.Command {
	return &cli.Command{
		Name: "unschedule", ArgsUsage: "NAME|s3://BUCKET/PREFIX", Usage: "remove a schedule of cluster backups; its backups stay in the bucket",
		UsageText: `skein backup unschedule s3://bucket/skein
skein backup unschedule s3://bucket/skein -n shop   the schedule of one namespace`,
		Description: "Requires the role admin.",
		Action:      s.deleteBackupSchedule,
	}
}

func (s *session) scheduleClusterBackup(c *cli.Context, at *backupLocation) error {
	if !isBucket(at.name) {
		return usageError("for a directory, run \"skein backup create\" from cron or a systemd timer", "--schedule needs a bucket: s3://BUCKET/PREFIX")
	}
	keep, err := parseDuration("--keep", c.String("keep"))
	if err != nil {
		return err
	}
	bucket, err := bucketConfig()
	if err != nil {
		return err
	}
	key, err := newBackupKey(c)
	if err != nil {
		return err
	}
	cluster, err := s.connect(c)
	if err != nil {
		return err
	}
	out, err := cluster.PutBackupSchedule(c.Context, &skeinv1.PutBackupScheduleRequest{
		Destination: at.name, Namespace: s.backupNamespace(c), Schedule: c.String("schedule"), KeepSeconds: int64(keep / time.Second),
		Endpoint: bucket.Endpoint, Region: bucket.Region, AccessKey: bucket.AccessKey, SecretKey: bucket.SecretKey, SessionToken: bucket.SessionToken,
		Recipient: key.Recipient, EncryptedKey: key.Encrypted,
	})
	if err != nil {
		return needsUpgrade(err)
	}
	if bucket.SessionToken != "" {
		s.warn([]string{"AWS_SESSION_TOKEN is set; the backups will fail when these credentials expire"})
	}
	action, info := "created", out.GetSchedule()
	if out.GetReplaced() {
		action = "replaced"
	}
	fmt.Fprintf(s.stdout, "backup schedule %s %s: %s to %s\n", clean(info.GetName()), action, backupScope(info.GetNamespace()), clean(info.GetDestination()))
	fmt.Fprintln(s.stderr, s.here("the first backup starts now; \"skein backup schedules\" shows the result"))
	return nil
}

type listedSchedule struct {
	Name        string    `json:"name"`
	Destination string    `json:"destination"`
	Namespace   string    `json:"namespace,omitempty"`
	Schedule    string    `json:"schedule"`
	KeepSeconds int64     `json:"keepSeconds"`
	Status      string    `json:"status"`
	LastBackup  string    `json:"lastBackup,omitempty"`
	LastSuccess time.Time `json:"lastSuccess,omitzero"`
	Next        time.Time `json:"next,omitzero"`
	Error       string    `json:"error,omitempty"`
}

func (s *session) backupSchedules(c *cli.Context) (*cluster, []*skeinv1.BackupScheduleInfo, error) {
	cluster, err := s.connect(c)
	if err != nil {
		return nil, nil, err
	}
	out, err := cluster.ListBackupSchedules(c.Context, &skeinv1.ListBackupSchedulesRequest{})
	return cluster, out.GetSchedules(), needsUpgrade(err)
}

func (s *session) listBackupSchedules(c *cli.Context) error {
	if c.Args().Present() {
		return tooMany(c, c.Args().First())
	}
	if err := checkBackupOutput(c); err != nil {
		return err
	}
	_, schedules, err := s.backupSchedules(c)
	if err != nil {
		return err
	}
	unix := func(seconds int64) time.Time {
		if seconds == 0 {
			return time.Time{}
		}
		return time.Unix(seconds, 0).UTC()
	}
	items := []listedSchedule{}
	var rows [][]string
	for _, b := range schedules {
		items = append(items, listedSchedule{
			Name: b.GetName(), Destination: b.GetDestination(), Namespace: b.GetNamespace(), Schedule: b.GetSchedule(), KeepSeconds: b.GetKeepSeconds(),
			Status: scheduleStatus(b), LastBackup: b.GetLastBackup(), LastSuccess: unix(b.GetLastSuccessUnix()), Next: unix(b.GetNextUnix()), Error: b.GetError(),
		})
		rows = append(rows, []string{
			clean(b.GetName()), clean(b.GetDestination()), namespaceCell(b.GetNamespace()), clean(b.GetSchedule()),
			age(time.Duration(b.GetKeepSeconds()) * time.Second), orNone(clean(b.GetLastBackup())), scheduleStatus(b),
		})
		if b.GetError() != "" {
			s.warn([]string{fmt.Sprintf("the last backup of %s failed: %s", b.GetName(), b.GetError())})
		}
	}
	return s.printBackupList(c, items, []string{"NAME", "DESTINATION", "NAMESPACE", "SCHEDULE", "KEEP", "LAST BACKUP", "STATUS"}, rows, "no backup schedules")
}

func scheduleStatus(b *skeinv1.BackupScheduleInfo) string {
	switch {
	case b.GetError() != "":
		return "Failed"
	case b.GetOverdue():
		return "Overdue"
	case b.GetLastBackup() == "":
		return "Pending"
	}
	return "OK"
}

func (s *session) deleteBackupSchedule(c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return missing(c, "the name or the destination of a schedule")
	case c.NArg() > 1:
		return tooMany(c, c.Args().Get(1))
	}
	cluster, schedules, err := s.backupSchedules(c)
	if err != nil {
		return err
	}
	name := c.Args().First()
	if isBucket(name) {
		namespace := s.backupNamespace(c)
		schedules = slices.DeleteFunc(schedules, func(b *skeinv1.BackupScheduleInfo) bool {
			return b.GetDestination() != strings.TrimRight(name, "/") || b.GetNamespace() != namespace
		})
		if len(schedules) != 1 {
			return failed("use a name from \"skein backup schedules\"", "%d schedules back up %s to %s", len(schedules), backupScope(namespace), name)
		}
		name = schedules[0].GetName()
	}
	if _, err := cluster.DeleteBackupSchedule(c.Context, &skeinv1.DeleteBackupScheduleRequest{Name: name}); err != nil {
		return err
	}
	fmt.Fprintf(s.stdout, "backup schedule %s removed; its backups stay in the bucket\n", clean(name))
	return nil
}
