package create

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func createJobCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "job", ArgsUsage: "NAME (--from cronjob/NAME | --image IMAGE [-- COMMAND])",
		Usage: "run a CronJob now, or an image to its end",
		UsageText: `skein create job backup-now --from cronjob/backup
skein create job migrate --image shop/app:v2 -- bin/migrate --all
skein logs -f job/backup-now`,
		Description: "The schedule of a CronJob goes on as it was, and its history limits hold for the Job, too.\n\nWords after -- replace the image's entrypoint, and a Job that fails is tried again, up to six times. \"skein run NAME --once\" tries once, shows the output, and has its exit code.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "from", Usage: "`cronjob/NAME` whose template is run"},
			&cli.StringFlag{Name: "image", Usage: "the `IMAGE` to run, in place of --from"},
		}, createAndWaitFlags()...),
		Action: s.Action(createJob),
	}
}

// createJob makes a Job from a CronJob, as kubectl does.
func createJob(s *cmdutil.Session, c *cli.Context) error {
	if _, err := nameToCreate(c); err != nil {
		return err
	}
	switch image, from := c.String("image"), c.String("from"); {
	case image == "" && from == "":
		return clierr.MissingArg(c, "--image IMAGE or --from cronjob/NAME")
	case image != "" && from != "":
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--image and --from contradict each other")
	case image != "":
		document, err := spec.NewJob(c, spec.Container{Name: c.Args().First(), Image: image, Command: s.Trailing}, nil, nil, nil)
		if err != nil {
			return err
		}
		return createOneJob(s, c, nil, document)
	case len(s.Trailing) > 0:
		return clierr.Usage("with --image it may have another", "--from takes the command of the CronJob")
	}
	kind, from, two := strings.Cut(c.String("from"), "/")
	if !two || resource.LookupKind(kind).Name != "CronJob" || from == "" {
		return clierr.Usage("", "--from %q: want cronjob/NAME", c.String("from"))
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	object, _, err := resource.Read(c.Context, cluster, &skeinv1.ObjectRef{Kind: "cronjob", Namespace: cluster.Namespace, Name: from})
	if err != nil {
		return err
	}
	if others := unendedRuns(object); len(others) > 0 && output.Field(object, "spec", "concurrencyPolicy") == "Forbid" {
		s.Warn([]string{fmt.Sprintf("job/%s of cronjob/%s has not ended, and the new Job runs beside it: concurrencyPolicy Forbid holds for scheduled runs alone", others[0], from)})
	}
	document, err := json.Marshal(jobOfCronJob(object, from, c.Args().First(), c.String("namespace")))
	if err != nil {
		return fmt.Errorf("encode the job: %w", err)
	}
	return createOneJob(s, c, cluster, document)
}

// unendedRuns names the Jobs of a CronJob that have not ended: its status has the scheduled ones, its
// record those that were made by hand, too.
func unendedRuns(cron map[string]any) (jobs []string) {
	active, _ := output.Field(cron, "status", "active").([]any)
	for _, ref := range active {
		jobs = append(jobs, fmt.Sprint(output.Field(ref, "name")))
	}
	var record struct{ Runs []struct{ Job, State string } }
	text, _ := output.Field(cron, "metadata", "annotations", "skein.dev/cronjob-record").(string)
	_ = json.Unmarshal([]byte(text), &record) // without one it has had no run
	for _, run := range record.Runs {
		if run.Job != "" && run.State == "" {
			jobs = append(jobs, run.Job)
		}
	}
	return jobs
}

// createOneJob creates a Job, or prints it. Without a cluster it connects first.
func createOneJob(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, document []byte) error {
	if format := c.String("output"); format != "" && format != "name" {
		return manifest.Print(s, c, document, format)
	}
	if cluster == nil {
		var err error
		if cluster, err = s.Connect(c); err != nil {
			return err
		}
	}
	return manifest.Apply(s, c, cluster, &manifest.Manifest{Data: document}, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "create job", Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
}

// jobOfCronJob is a Job made of a CronJob's template. The leader has it belong to that.
func jobOfCronJob(cron map[string]any, from, name, namespace string) map[string]any {
	const manual = "cronjob.kubernetes.io/instantiate"
	marked := func(notes any) map[string]any {
		out := map[string]any{}
		if given, is := notes.(map[string]any); is {
			maps.Copy(out, given)
		}
		out[manual] = "manual"
		return out
	}
	notes := marked(output.Field(cron, "spec", "jobTemplate", "metadata", "annotations"))
	notes["skein.dev/cronjob"] = from
	meta := map[string]any{"name": name, "annotations": notes}
	if labels := output.Field(cron, "spec", "jobTemplate", "metadata", "labels"); labels != nil {
		meta["labels"] = labels
	}
	if namespace != "" {
		meta["namespace"] = namespace
	}
	spec := output.Field(cron, "spec", "jobTemplate", "spec")
	if template, is := output.Field(cron, "spec", "jobTemplate", "spec", "template").(map[string]any); is {
		inner, is := template["metadata"].(map[string]any)
		if !is {
			inner = map[string]any{}
			template["metadata"] = inner
		}
		inner["annotations"] = marked(inner["annotations"])
	}
	return map[string]any{"apiVersion": "batch/v1", "kind": "Job", "metadata": meta, "spec": spec}
}
