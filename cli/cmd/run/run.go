// Package run implements the run command.
package run

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/apifields"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "run",
		Category:  cmdutil.GroupManage,
		Usage:     "run an image as a Deployment and wait until it is ready",
		ArgsUsage: "NAME --image IMAGE [-- COMMAND]",
		UsageText: `# Run three Pods labeled app=web
skein run web --image nginx:1.27 --replicas 3

# Declare a port and set an environment variable
skein run web --image nginx:1.27 --port 80 --env TZ=Europe/Paris

# Run a custom command
skein run once --image busybox -- sleep 3600

# Store data in a volume
skein run db --image postgres:17 --env POSTGRES_PASSWORD=x \
    --volume data:/var/lib/postgresql/data

# Run a Job and get its output and exit code
skein run migrate --once --image shop/app:v2 -- migrate

# Create a CronJob that runs every day at 03:00 UTC
skein run backup --every "0 3 * * *" --image app:v2

# Open a shell in a temporary Pod
skein run sh -it --rm --image busybox -- sh

# Run a command in a Pod based on a Deployment's template
skein run --rm --from deploy/app -- env

# Do the same for a service in this directory's Compose file
skein run --rm app sh -c env

# Print the manifest to save and edit
skein run web --image nginx:1.27 --dry-run -o yaml`,
		Description: "The Deployment and its Pods are labeled app=NAME. Arguments after -- are passed to the " +
			"image's entrypoint. A Pod created with --from has the environment and volumes of the " +
			"workload, but not its ports. Without --ready, a Pod may receive traffic before it listens. " +
			"For other probes, edit and apply the manifest from --dry-run -o yaml.\n\n" +
			"Without --volume, the data in an image's VOLUME is lost when its container restarts. A new " +
			"claim outlives the Deployment and serves one Pod at a time, so an update stops the old Pod " +
			"first. The option \"shared\" lets several Pods on the volume's node use a new or existing " +
			"claim. \"mirrored\" enforces the size and, with three nodes, lets the Pod survive the loss " +
			"of its node. \"mirrored=false\" declines a cluster's default.\n\n" +
			"With --once, skein shows the Job's output and exits with its exit code. A failure is not " +
			"retried, and --timeout limits only the start. If the node is lost or drained, the Job " +
			"restarts on another node.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "image", Usage: "`IMAGE` to run (required)"},
			&cli.StringFlag{Name: "from", Usage: "run one Pod from the template of `KIND/NAME` instead of an image"},
			&cli.IntFlag{Name: "replicas", Value: 1, Usage: "run `N` replicas"},
			&cli.StringSliceFlag{Name: "port", Aliases: []string{"p"}, Usage: "`PORT[/tcp|udp]` that the container listens on; may be repeated"},
			readyFlag(),
			&cli.StringSliceFlag{Name: "env", Aliases: []string{"e"}, Usage: "set an environment variable as `NAME=VALUE`, or NAME to pass its value from your shell; may be repeated"},
			&cli.StringSliceFlag{Name: "labels", Aliases: []string{"l"}, Usage: "extra labels for the object and its Pods, as comma-separated `KEY=VALUE` pairs"},
			volumeFlag(),
			&cli.StringFlag{Name: "cpu", Usage: "CPU request and limit in `CPUS`, such as 500m or 2"},
			&cli.StringFlag{Name: "memory", Aliases: []string{"m"}, Usage: "memory request and limit as a `SIZE`, such as 256Mi"},
			&cli.BoolFlag{Name: "once", Usage: "run a Job instead of a Deployment; with --rm, delete it when it finishes"},
			&cli.BoolFlag{Name: "stdin", Aliases: []string{"i", "interactive"}, Usage: "run a single Pod without restarts and pass standard input to it"},
			&cli.BoolFlag{Name: "tty", Aliases: []string{"t"}, Usage: "run a single Pod without restarts and allocate a terminal"},
			&cli.BoolFlag{Name: "rm", Usage: "run a single Pod without restarts and delete it when it exits"},
			&cli.StringFlag{Name: "restart", Usage: "restart `POLICY`: Always, or Never or OnFailure to run a single Pod instead of a Deployment"},
			&cli.BoolFlag{Name: "command", Usage: "replace the image's entrypoint with the arguments after --"},
			&cli.BoolFlag{Name: "dry-run", Usage: "validate without changing anything; with -o, print the manifest"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: name, or with --dry-run, yaml or json"},
		}, slices.Concat(projectflags.RunFlags(), everyFlags(), cmdutil.WaitFlags())...),
		Action: s.Action(runImage),
	}
}

func runImage(s *cmdutil.Session, c *cli.Context) error {
	if c.String("image") == "" {
		if handled, err := runService(s, c); handled || err != nil {
			return err
		}
	} else if c.String("from") != "" {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--image and --from cannot be used together")
	}
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a name")
	}
	if err := projectflags.RejectRunFlags(s, c); err != nil {
		return err
	}
	if line := dockerRun(s, c); line != "" {
		return clierr.Usage(line, "%s requires a name and the --image flag", c.Command.HelpName)
	}
	if c.NArg() > 1 && c.String("image") == "" {
		return clierr.Usage(suggestImageFlag(c.Args().Slice()), "%s requires the --image flag", c.Command.HelpName)
	}
	if c.NArg() > 1 {
		return clierr.Usage("put the command after --: "+clierr.UsageLine(c.Command), "%s: unexpected argument %q", c.Command.HelpName, c.Args().Get(1))
	}
	if c.String("image") == "" {
		return clierr.MissingArg(c, "the --image flag")
	}
	if name := c.Args().First(); !spec.ValidName().MatchString(name) {
		return clierr.Usage("", "invalid name %q: use up to 63 lowercase letters, digits and '-', starting and ending with a letter or digit", name)
	}
	if err := checkRestartPolicy(c); err != nil {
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
	volumes, err := runVolumes(c)
	if err != nil {
		return err
	}
	var document []byte
	if createsBarePod(c) {
		document, err = podManifest(s, c, volumes, c.String("restart"), false)
	} else {
		document, err = runManifest(s, c, volumes)
	}
	if err != nil {
		return err
	}
	if printsManifest(c) {
		return printWithClaims(s, c, volumes, document, c.String("output"))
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
	if errors.As(err, &connectErr) && connectErr.Code() == connect.CodeAlreadyExists && !createsBarePod(c) {
		f := clierr.From(err)
		f.Hint = fmt.Sprintf("to change the image: skein set image deploy/%s %s=%s", name, name, c.String("image"))
		if !c.IsSet("volume") { // more Pods would write to the same volume
			f.Hint += "; to add Pods: skein scale deploy/" + name + " --replicas N"
		}
		return f
	}
	return err
}

// printsManifest reports whether run prints its objects instead of creating them.
func printsManifest(c *cli.Context) bool {
	format := c.String("output")
	return format != "" && format != "name"
}

// suggestImageFlag returns a hint that treats the arguments after the name as an image and its
// command.
func suggestImageFlag(words []string) string {
	line := "did you mean \"skein run " + textutil.ShellQuote(words[0]) + " --image " + textutil.ShellQuote(words[1])
	for i, word := range words[2:] {
		if i == 0 {
			line += " --"
		}
		line += " " + textutil.ShellQuote(word)
	}
	return line + "\"?"
}

// createsBarePod reports whether run creates a Pod without a controller, as "kubectl run" always
// does.
func createsBarePod(c *cli.Context) bool {
	policy := c.String("restart")
	return (policy == "Never" || policy == "OnFailure") && !attaches(c) && !c.Bool("once") && c.String("every") == ""
}

// checkRestartPolicy rejects a --restart policy that does not fit the kind of object being created.
func checkRestartPolicy(c *cli.Context) error {
	policy := c.String("restart")
	required := "Always"
	if attaches(c) || c.Bool("once") || c.String("every") != "" {
		required = "Never"
	}
	switch {
	case policy == "" || policy == required || policy == "always" && required == "Always":
		return nil
	case createsBarePod(c) && c.Int("replicas") != 1:
		return clierr.Usage("omit --restart to create a Deployment", "--restart %s creates a single Pod, not %d", policy, c.Int("replicas"))
	case createsBarePod(c):
		return nil
	case required == "Never":
		return clierr.Usage("omit --restart", "--restart %s: --once, --every, -i, -t and --rm run a single Pod that never restarts", policy)
	}
	return clierr.Usage("use --once to run the container to completion as a Job",
		"--restart %s: %s creates a Deployment, whose Pods always restart", policy, c.Command.HelpName)
}

// runContainer builds the container from the flags.
func runContainer(s *cmdutil.Session, c *cli.Context) (corev1.Container, error) {
	name := c.Args().First()
	main := corev1.Container{Name: name, Image: c.String("image")}
	if c.Bool("command") {
		main.Command = s.Trailing
	} else {
		main.Args = s.Trailing
	}
	var err error
	if main.Ports, err = spec.ParsePorts(c.StringSlice("port")); err != nil {
		return main, err
	}
	if main.ReadinessProbe, err = readinessProbe(c.String("ready"), main.Ports); err != nil {
		return main, err
	}
	if main.Env, err = spec.ParseEnv(c.StringSlice("env")); err != nil {
		return main, err
	}

	amounts := corev1.ResourceList{}
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		if amount := c.String(string(name)); amount != "" {
			amounts[name] = apifields.Quantity(amount) // the cluster validates it
		}
	}
	main.Resources = corev1.ResourceRequirements{Requests: amounts, Limits: amounts}
	return main, nil
}

func runManifest(s *cmdutil.Session, c *cli.Context, volumes []spec.MountedVolume) ([]byte, error) {
	main, err := runContainer(s, c)
	if err != nil {
		return nil, err
	}
	mounted := spec.Mount(&main, volumes)
	meta, err := runMeta(c)
	if err != nil {
		return nil, err
	}

	pod := corev1.PodSpec{Hostname: hostnameFor(s, c, volumes), Containers: []corev1.Container{main}, Volumes: mounted}
	deployment, err := spec.NewDeployment(meta, c.Int("replicas"), pod)
	if err != nil {
		return nil, err
	}
	deployment.Spec.Strategy.Type = strategyFor(volumes)
	return spec.Marshal(deployment)
}

// runMeta returns the metadata of the created object.
func runMeta(c *cli.Context) (metav1.ObjectMeta, error) {
	labels, err := runLabels(c)
	return metav1.ObjectMeta{Name: c.Args().First(), Namespace: c.String("namespace"), Labels: labels}, err
}

// runLabels returns the labels for the created object and its Pods.
func runLabels(c *cli.Context) (map[string]string, error) {
	labels := map[string]string{"app": c.Args().First()}
	for _, text := range cmdutil.SplitList(c.StringSlice("labels")) {
		key, value, ok := strings.Cut(text, "=")
		if !ok || key == "" {
			return nil, clierr.Usage("", "--labels %q: expected KEY=VALUE", text)
		}
		labels[key] = value
	}
	return labels, nil
}
