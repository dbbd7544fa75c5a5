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

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/spec"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func createDeploymentCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "deployment", Aliases: []string{"deploy"}, ArgsUsage: "NAME --image IMAGE… [-- COMMAND]",
		Usage: "create a Deployment, as kubectl does",
		UsageText: `skein create deployment web --image nginx:1.27 --replicas 3 --port 80
skein create deployment pair --image app:v1 --image proxy:v2       two containers, named after their images
skein create deployment idle --image busybox -- sleep 3600`,
		Description: "Words after -- replace the image's entrypoint. \"skein run\" also takes variables, volumes and limits.",
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "image", Usage: "the `IMAGE` to run; may be repeated, for one container each"},
			&cli.IntFlag{Name: "replicas", Aliases: []string{"r"}, Value: 1, Usage: "`N` Pods"},
			&cli.IntFlag{Name: "port", Usage: "`PORT` that it listens on"},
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
		return clierr.MissingArg(c, "an --image")
	case len(images) > 1 && len(s.Trailing) > 0:
		return clierr.Usage("write a manifest: \"--dry-run -o yaml\" prints one to begin with", "with several images there is no telling whose the command is")
	}
	labels := map[string]string{"app": name}
	made := spec.Deployment{
		APIVersion: "apps/v1", Kind: "Deployment", Metadata: spec.Meta{Name: name, Namespace: c.String("namespace"), Labels: labels},
		Spec: spec.DeploymentSpec{Replicas: c.Int("replicas"), Selector: spec.Selector{MatchLabels: labels}, Template: spec.PodTemplate{Metadata: spec.Meta{Labels: labels}}},
	}
	for _, image := range images {
		one := spec.Container{Name: containerNamed(image, made.Spec.Template.Spec.Containers), Image: image, Command: s.Trailing}
		if number := c.Int("port"); number != 0 {
			if one.Ports, err = spec.ParsePorts([]string{strconv.Itoa(number)}); err != nil {
				return err
			}
		}
		made.Spec.Template.Spec.Containers = append(made.Spec.Template.Spec.Containers, one)
	}
	return createObject(s, c, "deployment", made)
}

// containerNamed names a container after its image, as kubectl does and "set image" expects.
func containerNamed(image string, others []spec.Container) string {
	name := image[strings.LastIndexByte(image, '/')+1:]
	name, _, _ = strings.Cut(name, "@")
	name, _, _ = strings.Cut(name, ":")
	name = strings.Trim(strings.NewReplacer("_", "-", ".", "-").Replace(strings.ToLower(name)), "-")
	taken := func(name string) bool {
		return slices.ContainsFunc(others, func(o spec.Container) bool { return o.Name == name })
	}
	for i, first := 2, name; taken(name); i++ {
		name = first + "-" + strconv.Itoa(i)
	}
	return name
}

func createCronJobCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "cronjob", Aliases: []string{"cj"}, ArgsUsage: "NAME --image IMAGE --schedule SCHEDULE [-- COMMAND]",
		Usage: "create a CronJob, as kubectl does",
		UsageText: `skein create cronjob backup --image app:v2 --schedule "0 3 * * *" -- bin/backup
skein create job backup-now --from cronjob/backup`,
		Description: "Words after -- replace the image's entrypoint. Runs may overlap, and the time zone is UTC: \"skein run NAME --every SCHEDULE\" lets none begin before the last one has ended, and takes a time zone.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "image", Usage: "the `IMAGE` to run"},
			&cli.StringFlag{Name: "schedule", Usage: "`SCHEDULE` such as \"0 3 * * *\" or @hourly"},
			&cli.StringFlag{Name: "restart", Value: "OnFailure", Usage: "`POLICY` OnFailure or Never"},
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
		return clierr.MissingArg(c, "an --image")
	case c.String("schedule") == "":
		return clierr.MissingArg(c, "a --schedule")
	}
	made := spec.CronJob{APIVersion: "batch/v1", Kind: "CronJob", Metadata: spec.Meta{Name: name, Namespace: c.String("namespace")}}
	made.Spec = spec.CronJobSpec{Schedule: c.String("schedule"), ConcurrencyPolicy: "Allow"}
	made.Spec.JobTemplate.Spec.Template.Spec = spec.OneOffPodSpec{
		RestartPolicy: c.String("restart"), Containers: []spec.InteractiveContainer{{Container: spec.Container{Name: name, Image: c.String("image"), Command: s.Trailing}}},
	}
	return createObject(s, c, "cronjob", made)
}

func createQuotaCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "quota", Aliases: []string{"resourcequota"}, ArgsUsage: "NAME --hard WHAT=AMOUNT,…",
		Usage: "create a ResourceQuota: what a namespace may use in all",
		UsageText: `skein create quota small --hard cpu=4,memory=8Gi,pods=20 -n team-a
skein create quota idle --hard pods=5 --scopes BestEffort`,
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "hard", Usage: "`WHAT=AMOUNT,…` at most"},
			&cli.StringSliceFlag{Name: "scopes", Usage: "`SCOPE,…` for the Pods of these alone"},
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
				"apiVersion": "v1", "kind": "ResourceQuota", "metadata": spec.Meta{Name: name, Namespace: c.String("namespace")}, "spec": objSpec,
			})
		},
	}
}

func createPriorityClassCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "priorityclass", Aliases: []string{"pc"}, ArgsUsage: "NAME --value NUMBER",
		Usage:     "create a PriorityClass: which Pods give way to others",
		UsageText: `skein create priorityclass important --value 1000 --description "what customers see"`,
		Flags: append([]cli.Flag{
			&cli.IntFlag{Name: "value", Usage: "`NUMBER`: higher ones come first"},
			&cli.BoolFlag{Name: "global-default", Usage: "for Pods that name no class"},
			&cli.StringFlag{Name: "description", Usage: "`TEXT` about when to use it"},
			&cli.StringFlag{Name: "preemption-policy", Value: "PreemptLowerPriority", Usage: "`POLICY` PreemptLowerPriority, or Never to wait for room"},
		}, createFlags()...),
		Action: func(c *cli.Context) error {
			name, err := nameToCreate(c)
			if err != nil {
				return err
			}
			made := map[string]any{
				"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": spec.Meta{Name: name},
				"value": c.Int("value"), "globalDefault": c.Bool("global-default"), "preemptionPolicy": c.String("preemption-policy"),
			}
			if text := c.String("description"); text != "" {
				made["description"] = text
			}
			return createObject(s, c, "priorityclass", made)
		},
	}
}

// nameToCreate is the one argument of verbs that create an object.
func nameToCreate(c *cli.Context) (string, error) {
	switch {
	case !c.Args().Present():
		return "", clierr.MissingArg(c, "a name")
	case c.NArg() > 1:
		return "", clierr.Usage("usage: "+clierr.UsageLine(c.Command), "%s takes one name, and %d were given", c.Command.HelpName, c.NArg())
	}
	return c.Args().First(), nil
}

// createObject makes an object that does not exist yet, or prints it.
func createObject(s *cmdutil.Session, c *cli.Context, kind string, object any) error {
	document, err := json.Marshal(object)
	if err != nil {
		return fmt.Errorf("encode the %s: %w", kind, err)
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
	var answer *connect.Error
	if errors.As(err, &answer) && answer.Code() == connect.CodeAlreadyExists {
		f := clierr.From(err)
		if f.Hint = ""; kind != "namespace" {
			f.Hint = "to change it, " + s.HintUpdate()
		}
		return f
	}
	return err
}
