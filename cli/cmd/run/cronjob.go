package run

import (
	"encoding/json"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/spec"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// everyFlags are those of run for what runs again and again.
func everyFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "every", Usage: "a CronJob in place of a Deployment: `SCHEDULE` such as \"0 3 * * *\" or @hourly"},
		&cli.StringFlag{Name: "time-zone", Usage: "with --every: `ZONE` such as Europe/Berlin; else UTC"},
	}
}

// runEvery makes a CronJob, and tells when it runs.
func runEvery(s *cmdutil.Session, c *cli.Context) error {
	if c.String("every") == "" {
		return clierr.Usage(`add --every "0 3 * * *", say`, "--time-zone belongs to --every")
	}
	if c.Int("replicas") != 1 || c.Bool("once") || attaches(c) {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--every runs one Pod each time, without input; it goes with none of --replicas, --once, -i, -t and --rm")
	}
	volumes, err := volumesOfRun(c)
	if err != nil {
		return err
	}
	text, err := jobManifest(s, c, volumes)
	if err != nil {
		return err
	}
	var one spec.Job
	if err := json.Unmarshal(text, &one); err != nil {
		return fmt.Errorf("read the job: %w", err)
	}
	all := spec.CronJob{APIVersion: one.APIVersion, Kind: "CronJob", Metadata: one.Metadata}
	all.Spec = spec.CronJobSpec{Schedule: c.String("every"), TimeZone: c.String("time-zone"), ConcurrencyPolicy: "Forbid"}
	all.Spec.JobTemplate.Spec = one.Spec
	document, err := json.Marshal(all)
	if err != nil {
		return fmt.Errorf("encode the cronjob: %w", err)
	}
	if format := c.String("output"); format != "" && format != "name" {
		return printWithClaims(s, c, volumes, document, format)
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	if document, err = withClaims(s, c, cluster, volumes, document); err != nil {
		return err
	}
	name := c.Args().First()
	err = manifest.Apply(s, c, cluster, &manifest.Manifest{Data: document}, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "run " + name, Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	var answer *connect.Error
	if errors.As(err, &answer) && answer.Code() == connect.CodeAlreadyExists {
		f := clierr.From(err)
		f.Hint = fmt.Sprintf("change it: %s; run it now: skein create job NAME --from cronjob/%s", s.HintUpdate(), name)
		return f
	}
	return err
}
