package create

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/spec"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func createDeploymentCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "deployment", Aliases: []string{"deploy"}, ArgsUsage: "NAME --image IMAGE… [-- COMMAND]",
		Usage: "create a Deployment",
		UsageText: `skein create deployment web --image nginx:1.27 --replicas 3 --port 80
skein create deployment idle --image busybox -- sleep 3600

# Run two containers, named after their images
skein create deployment pair --image app:v1 --image proxy:v2`,
		Description: "Works like the kubectl command. Arguments after -- replace the image's entrypoint. Use " +
			"\"skein run\" to also set environment variables, volumes and limits.",
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "image", Usage: "`IMAGE` to run; repeat to add more containers"},
			&cli.IntFlag{Name: "replicas", Aliases: []string{"r"}, Value: 1, Usage: "run `N` replicas"},
			&cli.IntFlag{Name: "port", Usage: "`PORT` that the container listens on"},
		}, createAndWaitFlags()...),
		Action: s.Action(createDeployment),
	}
}

func createDeployment(s *cmdutil.Session, c *cli.Context) error {
	name, err := nameToCreate(c)
	if err != nil {
		return err
	}
	images := cmdutil.SplitList(c.StringSlice("image"))
	switch {
	case len(images) == 0:
		return clierr.MissingArg(c, "the --image flag")
	case len(images) > 1 && len(s.Trailing) > 0:
		return clierr.Usage(`use a manifest instead; omit the command and add "--dry-run -o yaml" to generate one`, "a command cannot be used with more than one --image")
	}

	var pod corev1.PodSpec
	for _, image := range images {
		container := corev1.Container{Name: containerName(image, pod.Containers), Image: image, Command: s.Trailing}
		if number := c.Int("port"); number != 0 {
			if container.Ports, err = spec.ParsePorts([]string{strconv.Itoa(number)}); err != nil {
				return err
			}
		}
		pod.Containers = append(pod.Containers, container)
	}

	meta := metav1.ObjectMeta{Name: name, Namespace: c.String("namespace"), Labels: map[string]string{"app": name}}
	deployment, err := spec.NewDeployment(meta, c.Int("replicas"), pod)
	if err != nil {
		return err
	}
	return createWorkload(s, c, "deployment", deployment)
}

func createWorkload(s *cmdutil.Session, c *cli.Context, kind string, workload any) error {
	document, err := spec.Marshal(workload)
	if err != nil {
		return err
	}
	return createObject(s, c, kind, json.RawMessage(document))
}

// containerName derives a container name from the image name as kubectl does, so that "set image"
// commands written for kubectl work.
func containerName(image string, others []corev1.Container) string {
	name := image[strings.LastIndexByte(image, '/')+1:]
	name, _, _ = strings.Cut(name, "@")
	name, _, _ = strings.Cut(name, ":")
	name = strings.Trim(strings.NewReplacer("_", "-", ".", "-").Replace(strings.ToLower(name)), "-")
	taken := func(name string) bool {
		return slices.ContainsFunc(others, func(o corev1.Container) bool { return o.Name == name })
	}
	for i, first := 2, name; taken(name); i++ {
		name = first + "-" + strconv.Itoa(i)
	}
	return name
}

func createCronJobCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "cronjob", Aliases: []string{"cj"}, ArgsUsage: "NAME --image IMAGE --schedule SCHEDULE [-- COMMAND]",
		Usage: "create a CronJob",
		UsageText: `skein create cronjob backup --image app:v2 --schedule "0 3 * * *" -- backup
skein create job backup-now --from cronjob/backup`,
		Description: "Works like the kubectl command. Arguments after -- replace the image's entrypoint. Runs " +
			"may overlap, and the time zone is UTC. Use \"skein run NAME --every SCHEDULE\" to prevent " +
			"overlapping runs or to set a time zone.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "image", Usage: "`IMAGE` to run"},
			&cli.StringFlag{Name: "schedule", Usage: "cron `SCHEDULE`, such as \"0 3 * * *\" or @hourly"},
			&cli.StringFlag{Name: "restart", Value: "OnFailure", Usage: "restart `POLICY`: OnFailure or Never"},
		}, createAndWaitFlags()...),
		Action: s.Action(createCronJob),
	}
}

func createCronJob(s *cmdutil.Session, c *cli.Context) error {
	name, err := nameToCreate(c)
	switch {
	case err != nil:
		return err
	case c.String("image") == "":
		return clierr.MissingArg(c, "the --image flag")
	case c.String("schedule") == "":
		return clierr.MissingArg(c, "the --schedule flag")
	}

	meta := metav1.ObjectMeta{Name: name, Namespace: c.String("namespace")}
	job := spec.NewJob(meta, corev1.Container{Name: name, Image: c.String("image"), Command: s.Trailing}, nil)
	job.Spec.Template.Spec.RestartPolicy = corev1.RestartPolicy(c.String("restart"))
	return createWorkload(s, c, "cronjob", spec.NewCronJob(job, c.String("schedule"), batchv1.AllowConcurrent))
}

func createQuotaCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "quota", Aliases: []string{"resourcequota"}, ArgsUsage: "NAME --hard RESOURCE=AMOUNT,…",
		Usage: "create a ResourceQuota to limit a namespace's total usage",
		UsageText: `skein create quota small --hard cpu=4,memory=8Gi,pods=20 -n team-a
skein create quota idle --hard pods=5 --scopes BestEffort`,
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "hard", Usage: "hard limits, as `RESOURCE=AMOUNT,…`"},
			&cli.StringSliceFlag{Name: "scopes", Usage: "count only Pods that match `SCOPE,…`"},
		}, createFlags()...),
		Action: func(c *cli.Context) error {
			name, err := nameToCreate(c)
			if err != nil {
				return err
			}
			hard, err := cmdutil.ParseQuantities("--hard", cmdutil.SplitList(c.StringSlice("hard")))
			if err != nil {
				return err
			}
			objSpec := map[string]any{"hard": hard}
			if scopes := cmdutil.SplitList(c.StringSlice("scopes")); len(scopes) > 0 {
				objSpec["scopes"] = scopes
			}
			return createObject(s, c, "quota", map[string]any{
				"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metav1.ObjectMeta{Name: name, Namespace: c.String("namespace")}, "spec": objSpec,
			})
		},
	}
}

func createPriorityClassCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "priorityclass", Aliases: []string{"pc"}, ArgsUsage: "NAME --value NUMBER",
		Usage:     "create a PriorityClass to set Pod priority",
		UsageText: `skein create priorityclass high --value 1000 --description "customer-facing"`,
		Flags: append([]cli.Flag{
			&cli.IntFlag{Name: "value", Usage: "priority `NUMBER`; higher values take precedence"},
			&cli.BoolFlag{Name: "global-default", Usage: "use this class for Pods that do not specify one"},
			&cli.StringFlag{Name: "description", Usage: "`TEXT` that describes when to use this class"},
			&cli.StringFlag{Name: "preemption-policy", Value: "PreemptLowerPriority", Usage: "preemption `POLICY`: PreemptLowerPriority, or Never to wait for free capacity"},
		}, createFlags()...),
		Action: func(c *cli.Context) error {
			name, err := nameToCreate(c)
			if err != nil {
				return err
			}
			object := map[string]any{
				"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": metav1.ObjectMeta{Name: name},
				"value": c.Int("value"), "globalDefault": c.Bool("global-default"), "preemptionPolicy": c.String("preemption-policy"),
			}
			if text := c.String("description"); text != "" {
				object["description"] = text
			}
			return createObject(s, c, "priorityclass", object)
		},
	}
}

// nameToCreate returns the single name argument of a create command.
func nameToCreate(c *cli.Context) (string, error) {
	switch {
	case !c.Args().Present():
		return "", clierr.MissingArg(c, "a name")
	case c.NArg() > 1:
		return "", clierr.Usage("usage: "+clierr.UsageLine(c.Command), "%s takes one name, got %d", c.Command.HelpName, c.NArg())
	}
	return c.Args().First(), nil
}

// createObject creates a new object or prints its manifest.
func createObject(s *cmdutil.Session, c *cli.Context, kind string, object any) error {
	document, err := json.Marshal(object)
	if err != nil {
		return fmt.Errorf("encode %s: %w", kind, err)
	}
	if format := c.String("output"); format != "" && format != "name" {
		return manifest.Print(s, c, document, format)
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	err = manifest.Apply(s, c, cluster, &manifest.Manifest{Data: document}, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "create " + kind, Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	var connectErr *connect.Error
	if errors.As(err, &connectErr) && connectErr.Code() == connect.CodeAlreadyExists {
		f := clierr.From(err)
		f.Hint = ""
		if kind != "namespace" {
			f.Hint = "to update it, " + s.HintUpdate()
		}
		return f
	}
	return err
}
