// Package run implements the run command.
package run

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "run",
		Category:  cmdutil.GroupChange,
		Usage:     "run an image as a Deployment, and wait until it is ready",
		ArgsUsage: "NAME --image IMAGE [-- COMMAND]",
		UsageText: `skein run web --image skein/demo:v1 --replicas 3         three Pods labelled app=web
skein run web --image skein/demo:v1 --port 8080 --env COLOR=blue
skein run once --image busybox -- sleep 3600             a command of its own
skein run db --image postgres:17 --env POSTGRES_PASSWORD=x --volume data:/var/lib/postgresql/data
skein run migrate --once --image shop/app:v2 -- migrate  a Job: its output, and its exit code
skein run backup --every "0 3 * * *" --image app:v2      a CronJob: each day at three, UTC
skein run sh -it --rm --image busybox -- sh              one Pod, at this terminal, deleted when it ends
skein run --rm --from deploy/app -- env                  a command in a Pod like those of a Deployment
skein run --rm app sh -c env                             the same for a service, in a folder with its Compose file
skein run web --image skein/demo:v1 --dry-run -o yaml    the manifest, to keep and edit`,
		Description: "The Deployment and its Pods are labelled app=NAME. Words after -- are arguments for the image's entrypoint, or replace it with --command. The Pod of --from has the variables and volumes of the others, and none of their ports. Without --ready a Pod gets requests as soon as its process runs, though it may not listen yet; for other probes edit and apply the manifest that --dry-run -o yaml prints.\n\nA --volume names a PersistentVolumeClaim; one that is missing is made, for 10Gi and one Pod at a time, and outlives the Deployment. With it the old Pod ends before the next one starts. \"shared\" lets several Pods have it, all on the node that has the data, also where it was made for one.\n\nWith --once it is a Job, which runs to its end and is not tried again if it fails. The output is shown, and its exit code is that of skein. --timeout is for its start. Where its node is lost or drained it begins anew on another.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "image", Usage: "the `IMAGE` to run (required)"},
			&cli.StringFlag{Name: "from", Usage: "`KIND/NAME` in place of an image: one Pod like those of a Deployment, for another command"},
			&cli.IntFlag{Name: "replicas", Value: 1, Usage: "`N` Pods"},
			&cli.StringSliceFlag{Name: "port", Aliases: []string{"p"}, Usage: "`PORT[/tcp|udp]` that it listens on; may be repeated"},
			readyFlag(),
			&cli.StringSliceFlag{Name: "env", Aliases: []string{"e"}, Usage: "`NAME=VALUE`, or NAME to take yours; may be repeated"},
			&cli.StringSliceFlag{Name: "labels", Aliases: []string{"l"}, Usage: "`KEY=VALUE` beside app=NAME, also for its Pods; several with commas"},
			volumeFlag(),
			&cli.StringFlag{Name: "cpu", Usage: "request and limit of processor time: `CPUS` such as 500m or 2"},
			&cli.StringFlag{Name: "memory", Aliases: []string{"m"}, Usage: "request and limit of memory: `SIZE` such as 256Mi"},
			&cli.BoolFlag{Name: "once", Usage: "a Job that runs to its end, in place of a Deployment; with --rm it is deleted then"},
			&cli.BoolFlag{Name: "stdin", Aliases: []string{"i", "interactive"}, Usage: "one Pod that never restarts, in place of a Deployment; pass standard input on"},
			&cli.BoolFlag{Name: "tty", Aliases: []string{"t"}, Usage: "the same, at a terminal"},
			&cli.BoolFlag{Name: "rm", Usage: "the same, and delete it when it has ended"},
			&cli.StringFlag{Name: "restart", Usage: "`POLICY` Always; Never or OnFailure: one Pod alone, in place of a Deployment"},
			&cli.BoolFlag{Name: "command", Usage: "what follows -- replaces the image's entrypoint"},
			&cli.BoolFlag{Name: "dry-run", Usage: "check it, change nothing; with -o print the manifest"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT` name, or with --dry-run yaml or json"},
		}, slices.Concat(project.RunFlags(), everyFlags(), cmdutil.WaitFlags())...),
		Action: s.Action(runImage),
	}
}

func runImage(s *cmdutil.Session, c *cli.Context) error {
	if c.String("image") == "" {
		if means, err := runService(s, c); means || err != nil {
			return err
		}
	} else if c.String("from") != "" {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--image and --from contradict each other")
	}
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a name")
	}
	if err := project.RejectRunFlags(s, c); err != nil {
		return err
	}
	if line := dockerRun(s, c); line != "" {
		return clierr.Usage(line, "%s needs a name, and an --image", c.Command.HelpName)
	}
	if c.NArg() > 1 && c.String("image") == "" {
		return clierr.Usage(imageOfRun(c.Args().Slice()), "%s needs an --image", c.Command.HelpName)
	}
	if c.NArg() > 1 {
		return clierr.Usage("put the command behind --: "+clierr.UsageLine(c.Command), "%s has no use for %q", c.Command.HelpName, c.Args().Get(1))
	}
	if c.String("image") == "" {
		return clierr.MissingArg(c, "an --image")
	}
	if name := c.Args().First(); !spec.NameFromImage().MatchString(name) {
		return clierr.Usage("", "%q is no name: want up to 63 lower-case letters, digits and -, a letter or digit first and last", name)
	}
	if err := restartOfRun(c); err != nil {
		return err
	}
	if c.String("every") != "" || c.String("time-zone") != "" {
		return runEvery(s, c)
	}
	if c.Bool("once") {
		return runOnce(s, c)
	}
	if attaches(c) {
		return runAttached(s, c)
	}
	volumes, err := volumesOfRun(c)
	if err != nil {
		return err
	}
	var document []byte
	if makesPod(c) {
		document, err = podManifest(s, c, volumes, c.String("restart"), false)
	} else {
		document, err = runManifest(s, c, volumes)
	}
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
	var answer *connect.Error
	if errors.As(err, &answer) && answer.Code() == connect.CodeAlreadyExists && !makesPod(c) {
		f := clierr.From(err)
		f.Hint = fmt.Sprintf("another image: skein set image deploy/%s %s=%s; more Pods: skein scale deploy/%s --replicas N", name, name, c.String("image"), name)
		return f
	}
	return err
}

// imageOfRun takes the words that follow a name for an image and its command.
func imageOfRun(words []string) string {
	line := "did you mean \"skein run " + textutil.ShellQuote(words[0]) + " --image " + textutil.ShellQuote(words[1])
	for i, word := range words[2:] {
		if i == 0 {
			line += " --"
		}
		line += " " + textutil.ShellQuote(word)
	}
	return line + "\"?"
}

// makesPod tells whether run makes a Pod and nothing that makes it again, as kubectl always does.
func makesPod(c *cli.Context) bool {
	policy := c.String("restart")
	return (policy == "Never" || policy == "OnFailure") && !attaches(c) && !c.Bool("once") && c.String("every") == ""
}

// restartOfRun refuses a policy that is not that of what run makes.
func restartOfRun(c *cli.Context) error {
	policy, fixed := c.String("restart"), "Always"
	if attaches(c) || c.Bool("once") || c.String("every") != "" {
		fixed = "Never"
	}
	switch {
	case policy == "" || policy == fixed || policy == "always" && fixed == "Always":
		return nil
	case makesPod(c) && c.Int("replicas") != 1:
		return clierr.Usage("leave out --restart for a Deployment", "--restart %s makes one Pod alone, not %d", policy, c.Int("replicas"))
	case makesPod(c):
		return nil
	case fixed == "Never":
		return clierr.Usage("leave --restart out", "--restart %s: with --once, --every, -i, -t or --rm there is one Pod, which never restarts", policy)
	}
	return clierr.Usage("--once runs it to its end, as a Job",
		"--restart %s: %s makes a Deployment, whose Pods always restart", policy, c.Command.HelpName)
}

// runContainer is the container that the flags describe.
func runContainer(s *cmdutil.Session, c *cli.Context) (spec.Container, error) {
	name := c.Args().First()
	main := spec.Container{Name: name, Image: c.String("image")}
	if c.Bool("command") {
		main.Command = s.Trailing
	} else {
		main.Args = s.Trailing
	}
	var err error
	if main.Ports, err = spec.ParsePorts(c.StringSlice("port")); err != nil {
		return main, err
	}
	if main.Ready, err = probeOfRun(c.String("ready"), main.Ports); err != nil {
		return main, err
	}
	if main.Env, err = spec.ParseEnv(c.StringSlice("env")); err != nil {
		return main, err
	}
	amounts := map[string]string{}
	for _, resource := range []string{"cpu", "memory"} {
		if amount := c.String(resource); amount != "" {
			amounts[resource] = amount
		}
	}
	if len(amounts) > 0 {
		main.Resources = &spec.Resources{Requests: amounts, Limits: amounts}
	}
	return main, nil
}

func runManifest(s *cmdutil.Session, c *cli.Context, volumes []spec.MountedVolume) ([]byte, error) {
	name := c.Args().First()
	main, err := runContainer(s, c)
	if err != nil {
		return nil, err
	}
	mounted := main.Mount(volumes)
	labels, err := labelsOfRun(c)
	if err != nil {
		return nil, err
	}
	document, err := json.Marshal(spec.Deployment{
		APIVersion: "apps/v1", Kind: "Deployment",
		Metadata: spec.Meta{Name: name, Namespace: c.String("namespace"), Labels: labels},
		Spec: spec.DeploymentSpec{
			Replicas: c.Int("replicas"),
			Selector: spec.Selector{MatchLabels: map[string]string{"app": labels["app"]}},
			Strategy: strategyFor(volumes),
			Template: spec.PodTemplate{Metadata: spec.Meta{Labels: labels}, Spec: spec.PodSpec{Containers: []spec.Container{main}, Volumes: mounted}},
		},
	})
	if err != nil {
		return nil, fmt.Errorf("encode the deployment: %w", err)
	}
	return document, nil
}

// labelsOfRun are those of what run makes, and of its Pods.
func labelsOfRun(c *cli.Context) (map[string]string, error) {
	labels := map[string]string{"app": c.Args().First()}
	for _, text := range cmdutil.SplitList(c.StringSlice("labels")) {
		key, value, given := strings.Cut(text, "=")
		if !given || key == "" {
			return nil, clierr.Usage("", "--labels %q: want KEY=VALUE", text)
		}
		labels[key] = value
	}
	return labels, nil
}
