package create

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"

	"github.com/urfave/cli/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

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
		Usage: "create a Job from an image or a CronJob",
		UsageText: `skein create job backup-now --from cronjob/backup
skein create job migrate --image shop/app:v2 -- bin/migrate --all
skein logs -f job/backup-now`,
		Description: "A Job created with --from does not affect the CronJob's schedule, and counts toward the " +
			"CronJob's history limits.\n\n" +
			"Arguments after -- replace the image's entrypoint. A failed Job is retried up to six " +
			"times. \"skein run NAME --once\" makes a single attempt, shows the output and exits with " +
			"the Job's exit code.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "from", Usage: "use the Job template of `cronjob/NAME`"},
			&cli.StringFlag{Name: "image", Usage: "`IMAGE` to run, instead of --from"},
		}, createAndWaitFlags()...),
		Action: s.Action(createJob),
	}
}

// createJob creates a Job from an image or a CronJob, as kubectl does.
func createJob(s *cmdutil.Session, c *cli.Context) error {
	if _, err := nameToCreate(c); err != nil {
		return err
	}
	switch image, from := c.String("image"), c.String("from"); {
	case image == "" && from == "":
		return clierr.MissingArg(c, "--image IMAGE or --from cronjob/NAME")
	case image != "" && from != "":
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--image and --from cannot be used together")
	case image != "":
		meta := metav1.ObjectMeta{Name: c.Args().First(), Namespace: c.String("namespace")}
		document, err := spec.Marshal(spec.NewJob(meta, corev1.Container{Name: meta.Name, Image: image, Command: s.Trailing}, nil))
		if err != nil {
			return err
		}
		return createOneJob(s, c, nil, document)
	case len(s.Trailing) > 0:
		return clierr.Usage("use --image to run a different command", "--from always runs the CronJob's own command")
	}
	kind, from, ok := strings.Cut(c.String("from"), "/")
	if !ok || resource.LookupKind(kind).Name != "CronJob" || from == "" {
		return clierr.Usage("", "--from %q: expected cronjob/NAME", c.String("from"))
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	object, _, err := resource.Read(c.Context, cluster, &skeinv1.ObjectRef{Kind: "cronjob", Namespace: cluster.Namespace, Name: from})
	if err != nil {
		return err
	}
	if others := activeRuns(object); len(others) > 0 && output.Field(object, "spec", "concurrencyPolicy") == "Forbid" {
		s.Warn([]string{fmt.Sprintf("job/%s from cronjob/%s has not finished, and the new Job will run alongside it: "+
			"concurrencyPolicy Forbid only applies to scheduled runs", others[0], from)})
	}
	document, err := json.Marshal(jobFromCronJob(object, from, c.Args().First(), c.String("namespace")))
	if err != nil {
		return fmt.Errorf("encode Job: %w", err)
	}
	return createOneJob(s, c, cluster, document)
}

// activeRuns returns the names of a CronJob's unfinished Jobs. The CronJob's status lists only
// scheduled Jobs, so it also reads the record annotation, which includes manually created ones.
func activeRuns(cron map[string]any) (jobs []string) {
	active, _ := output.Field(cron, "status", "active").([]any)
	for _, ref := range active {
		jobs = append(jobs, fmt.Sprint(output.Field(ref, "name")))
	}
	var record struct{ Runs []struct{ Job, State string } }
	text, _ := output.Field(cron, "metadata", "annotations", "skein.dev/cronjob-record").(string)
	_ = json.Unmarshal([]byte(text), &record) // no record means no runs
	for _, run := range record.Runs {
		if run.Job != "" && run.State == "" {
			jobs = append(jobs, run.Job)
		}
	}
	return jobs
}

// createOneJob creates a Job or prints its manifest. If cluster is nil, it connects first.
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

// jobFromCronJob builds a Job from a CronJob's template. The leader later sets the CronJob as the
// Job's owner.
func jobFromCronJob(cron map[string]any, from, name, namespace string) map[string]any {
	const manual = "cronjob.kubernetes.io/instantiate"
	withManual := func(annotations any) map[string]any {
		out := map[string]any{}
		if existing, ok := annotations.(map[string]any); ok {
			maps.Copy(out, existing)
		}
		out[manual] = "manual"
		return out
	}
	annotations := withManual(output.Field(cron, "spec", "jobTemplate", "metadata", "annotations"))
	annotations["skein.dev/cronjob"] = from
	meta := map[string]any{"name": name, "annotations": annotations}
	if labels := output.Field(cron, "spec", "jobTemplate", "metadata", "labels"); labels != nil {
		meta["labels"] = labels
	}
	if namespace != "" {
		meta["namespace"] = namespace
	}
	spec := output.Field(cron, "spec", "jobTemplate", "spec")
	if template, ok := output.Field(cron, "spec", "jobTemplate", "spec", "template").(map[string]any); ok {
		inner, ok := template["metadata"].(map[string]any)
		if !ok {
			inner = map[string]any{}
			template["metadata"] = inner
		}
		inner["annotations"] = withManual(inner["annotations"])
	}
	return map[string]any{"apiVersion": "batch/v1", "kind": "Job", "metadata": meta, "spec": spec}
}
