package run

import (
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/spec"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// everyFlags returns the run flags for CronJobs.
func everyFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "every", Usage: "create a CronJob with the cron `SCHEDULE`, such as \"0 3 * * *\" or @hourly"},
		&cli.StringFlag{Name: "time-zone", Usage: "time `ZONE` for --every, such as Europe/Berlin (default UTC)"},
	}
}

// runEvery creates a CronJob and prints when it will run.
func runEvery(s *cmdutil.Session, c *cli.Context) error {
	if c.String("every") == "" {
		return clierr.Usage(`add a schedule, such as --every "0 3 * * *"`, "--time-zone requires --every")
	}
	if c.Int("replicas") != 1 || c.Bool("once") || attaches(c) {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--every cannot be used with --replicas, --once, -i, -t or --rm")
	}
	volumes, err := runVolumes(c)
	if err != nil {
		return err
	}
	job, err := newJob(s, c, volumes)
	if err != nil {
		return err
	}

	cronJob := spec.NewCronJob(job, c.String("every"), batchv1.ForbidConcurrent)
	if zone := c.String("time-zone"); zone != "" {
		cronJob.Spec.TimeZone = &zone
	}
	document, err := spec.Marshal(cronJob)
	if err != nil {
		return err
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
	var connectErr *connect.Error
	if errors.As(err, &connectErr) && connectErr.Code() == connect.CodeAlreadyExists {
		f := clierr.From(err)
		f.Hint = fmt.Sprintf("to update it, %s; to run it now: skein create job NAME --from cronjob/%s", s.HintUpdate(), name)
		return f
	}
	return err
}
