package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func backupResumeCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "resume", ArgsUsage: "[NAME…]", Usage: "resume the backup schedules and updates that a restore has paused",
		UsageText: `skein backup resume                   resume all schedules
skein backup resume cluster-1a2b3c4d  resume one schedule
skein backup resume volumes/shop      resume a namespace's volume backups
skein backup resume updates/shop      resume a project's automatic updates
skein backup resume --all             resume everything that is paused`,
		Description: "Requires the admin role. Resume a schedule only if the original cluster no longer uses its " +
			"destination. The command lists whatever else is paused. --all takes the visitors from the " +
			"original cluster.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "all", Usage: "also resume notification targets, and take over DNS records and floating addresses"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation in a terminal"},
		},
		Action: s.Action(resumeBackupSchedules),
	}
}

// A pausedSetting is something other than a backup schedule that a restore has paused.
type pausedSetting struct {
	title   string // such as "DNS zone example.com"
	command string // resumes only this setting
	effect  string // of resuming on an original cluster that is still running
	resume  func(context.Context) error

	takesTraffic bool
}

func resumeBackupSchedules(s *cmdutil.Session, c *cli.Context) error {
	if c.Bool("all") && c.Args().Present() {
		return clierr.Usage("", "--all cannot be used with a name")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	return resumePaused(s, c, cluster)
}

func resumePaused(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) error {
	list, err := cluster.ListBackupSchedules(c.Context, &skeinv1.ListBackupSchedulesRequest{})
	if err != nil {
		return err
	}
	names := c.Args().Slice()
	if len(names) == 0 {
		names = pausedScheduleNames(list)
	}

	others, err := listPausedSettings(c.Context, s, cluster)
	if c.Bool("all") {
		if err != nil {
			return err
		}
		return resumeEverything(s, c, cluster, names, others)
	}

	if err != nil {
		s.Warn([]string{"cannot list everything that a restore has paused: " + err.Error()})
	}
	if len(names) == 0 {
		fmt.Fprintln(s.Stderr, "no backup schedule is paused")
	}
	err = resumeSchedules(c.Context, s, cluster, names)
	printStillPaused(s, others)
	return err
}

func pausedScheduleNames(list *skeinv1.ListBackupSchedulesResponse) []string {
	var names []string
	for _, b := range list.GetSchedules() {
		if b.GetPaused() {
			names = append(names, b.GetName())
		}
	}
	return append(names, list.GetPausedVolumeSchedules()...)
}

func resumeSchedules(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, names []string) error {
	var failures []error
	for _, name := range names {
		switch out, err := cluster.ResumeBackupSchedule(ctx, &skeinv1.ResumeBackupScheduleRequest{Name: name}); {
		case err != nil:
			failures = append(failures, err)
		case out.GetResumed() && strings.HasPrefix(name, updatesPrefix):
			fmt.Fprintf(s.Text(), "schedule %s resumed\n", textutil.Sanitize(name))
		case out.GetResumed():
			fmt.Fprintf(s.Text(), "backup schedule %s resumed; a backup starts now\n", textutil.Sanitize(name))
		default:
			fmt.Fprintf(s.Text(), "backup schedule %s is not paused\n", textutil.Sanitize(name))
		}
	}
	return clierr.Join(failures)
}

func printStillPaused(s *cmdutil.Session, settings []pausedSetting) {
	for _, p := range settings {
		fmt.Fprintln(s.Stderr, textutil.Sanitize(s.Qualify(fmt.Sprintf("note: %s is still paused; resume it with %q", p.title, p.command))))
	}
	if len(settings) > 0 {
		fmt.Fprintln(s.Stderr, s.Qualify(`hint: once the original cluster is shut down, resume everything with "skein backup resume --all"`))
	}
}

// resumeEverything states the effects on the original cluster before it changes anything. In a
// terminal, it asks before it takes that cluster's traffic.
func resumeEverything(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, schedules []string, others []pausedSetting) error {
	if len(schedules)+len(others) == 0 {
		fmt.Fprintln(s.Stderr, "nothing is paused")
		return nil
	}
	for _, p := range others {
		s.Warn([]string{"resuming " + p.title + " " + p.effect})
	}
	if s.InTTY && slices.ContainsFunc(others, func(p pausedSetting) bool { return p.takesTraffic }) {
		if err := s.Confirm(c, "Does this cluster replace the original?"); err != nil {
			return err
		}
	}

	failures := []error{resumeSchedules(c.Context, s, cluster, schedules)}
	for _, p := range others {
		if err := p.resume(c.Context); err != nil {
			failures = append(failures, clierr.ForObject(err, true))
			continue
		}
		fmt.Fprintln(s.Text(), textutil.Sanitize(p.title)+" resumed")
	}
	return clierr.Join(failures)
}

// listPausedSettings returns the paused settings in the order in which to resume them: the addresses
// must reach this cluster before DNS records name them. After an error, it returns those that it found.
func listPausedSettings(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster) ([]pausedSetting, error) {
	targets, targetsErr := pausedTargets(ctx, cluster)
	pools, poolsErr := pausedPools(ctx, cluster)
	zones, zonesErr := pausedZones(ctx, s, cluster)
	return slices.Concat(targets, pools, zones), clierr.Join([]error{targetsErr, poolsErr, zonesErr})
}

func pausedTargets(ctx context.Context, cluster *client.Cluster) ([]pausedSetting, error) {
	list, err := cluster.ListNotifications(ctx, &skeinv1.ListNotificationsRequest{})
	var paused []pausedSetting
	for _, t := range list.GetTargets() {
		if !t.GetPaused() {
			continue
		}
		paused = append(paused, pausedSetting{
			title:   "notification target " + t.GetName(),
			command: "skein notify resume " + t.GetName(),
			effect:  "sends this cluster's messages there; its heartbeats would hide a failure of the original cluster",
			resume: func(ctx context.Context) error {
				_, err := cluster.ResumeNotificationTarget(ctx, &skeinv1.ResumeNotificationTargetRequest{Name: t.GetName()})
				return err
			},
		})
	}
	return paused, err
}

func pausedPools(ctx context.Context, cluster *client.Cluster) ([]pausedSetting, error) {
	const kind, annotation = "addresspool", "skein.dev/resume"
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: kind, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return nil, err
	}
	var list struct {
		Items []struct {
			Metadata struct{ Name string }
			Status   struct{ Paused bool }
		}
	}
	if err := json.Unmarshal(resp.GetDocument(), &list); err != nil {
		return nil, fmt.Errorf("decode the address pools: %w", err)
	}

	var paused []pausedSetting
	for _, pool := range list.Items {
		if !pool.Status.Paused {
			continue
		}
		name := pool.Metadata.Name
		paused = append(paused, pausedSetting{
			title:        "address pool " + name,
			command:      "skein annotate " + kind + "/" + name + " " + annotation + "=true",
			effect:       "moves its addresses here; an original cluster that is still running loses their traffic, and tries to take them back",
			takesTraffic: true,
			resume: func(ctx context.Context) error {
				patch := []byte(`{"metadata":{"annotations":{"` + annotation + `":"true"}}}`)
				_, err := cluster.Patch(ctx, &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: kind, Name: name}, MergePatch: patch})
				return err
			},
		})
	}
	return paused, nil
}

func pausedZones(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster) ([]pausedSetting, error) {
	list, err := cluster.ListZones(ctx, &skeinv1.ListZonesRequest{})
	var paused []pausedSetting
	for _, z := range list.GetZones() {
		if !z.GetPaused() {
			continue
		}
		paused = append(paused, pausedSetting{
			title:        "DNS zone " + z.GetName(),
			command:      "skein dns takeover " + z.GetName(),
			effect:       "points its records here; an original cluster that is still running loses its visitors",
			takesTraffic: true,
			resume:       func(ctx context.Context) error { return takeOverZone(ctx, s, cluster, z.GetName()) },
		})
	}
	return paused, err
}

// takeOverZone resumes a zone. It fails if a record could not be changed.
func takeOverZone(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, name string) error {
	resp, err := cluster.TakeOverZone(ctx, &skeinv1.TakeOverZoneRequest{Name: name})
	if err != nil {
		return err
	}
	zone := resp.GetZone()
	for _, text := range zone.GetWarnings() {
		s.Warn([]string{"DNS zone " + name + ": " + text})
	}

	var failures []error
	if zone.GetError() != "" {
		failures = append(failures, clierr.Failed(`run "skein dns test `+name+`"`, "DNS zone %s: %s", name, zone.GetError()))
	}
	for _, record := range zone.GetRecords() {
		if record.GetProblem() != "" {
			failures = append(failures, clierr.Failed(record.GetHint(), "%s: %s", record.GetName(), record.GetProblem()))
		}
	}
	return clierr.Join(failures)
}
