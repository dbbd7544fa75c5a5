package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *session) runCommand() *cli.Command {
	return &cli.Command{
		Name:      "run",
		Category:  groupChange,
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
		}, slices.Concat(composeRunFlags(), everyFlags(), waitFlags())...),
		Action: s.runImage,
	}
}

// nameOfRun is what can name a Deployment, a label and a container alike.
var nameOfRun = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`) })

func (s *session) runImage(c *cli.Context) error {
	if c.String("image") == "" {
		if means, err := s.runService(c); means || err != nil {
			return err
		}
	} else if c.String("from") != "" {
		return usageError("usage: "+usageLine(c.Command), "--image and --from contradict each other")
	}
	if !c.Args().Present() {
		return missing(c, "a name")
	}
	if err := s.refuseComposeFlags(c); err != nil {
		return err
	}
	if line := s.dockerRun(c); line != "" {
		return usageError(line, "%s needs a name, and an --image", c.Command.HelpName)
	}
	if c.NArg() > 1 && c.String("image") == "" {
		return usageError(imageOfRun(c.Args().Slice()), "%s needs an --image", c.Command.HelpName)
	}
	if c.NArg() > 1 {
		return usageError("put the command behind --: "+usageLine(c.Command), "%s has no use for %q", c.Command.HelpName, c.Args().Get(1))
	}
	if c.String("image") == "" {
		return missing(c, "an --image")
	}
	if name := c.Args().First(); !nameOfRun().MatchString(name) {
		return usageError("", "%q is no name: want up to 63 lower-case letters, digits and -, a letter or digit first and last", name)
	}
	if err := restartOfRun(c); err != nil {
		return err
	}
	if c.String("every") != "" || c.String("time-zone") != "" {
		return s.runEvery(c)
	}
	if c.Bool("once") {
		return s.runOnce(c)
	}
	if attaches(c) {
		return s.runAttached(c)
	}
	volumes, err := volumesOfRun(c)
	if err != nil {
		return err
	}
	var document []byte
	if makesPod(c) {
		document, err = s.podManifest(c, volumes, c.String("restart"), false)
	} else {
		document, err = s.runManifest(c, volumes)
	}
	if err != nil {
		return err
	}
	if format := c.String("output"); format != "" && format != "name" {
		return s.printWithClaims(c, volumes, document, format)
	}
	cluster, err := s.connect(c)
	if err != nil {
		return err
	}
	if document, err = s.withClaims(c, cluster, volumes, document); err != nil {
		return err
	}
	name := c.Args().First()
	err = s.applyManifest(c, cluster, &manifest{data: document}, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "run " + name, Namespace: cluster.namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	var answer *connect.Error
	if errors.As(err, &answer) && answer.Code() == connect.CodeAlreadyExists && !makesPod(c) {
		f := explain(err)
		f.hint = fmt.Sprintf("another image: skein set image deploy/%s %s=%s; more Pods: skein scale deploy/%s --replicas N", name, name, c.String("image"), name)
		return f
	}
	return err
}

// imageOfRun takes the words that follow a name for an image and its command.
func imageOfRun(words []string) string {
	line := "did you mean \"skein run " + quoted(words[0]) + " --image " + quoted(words[1])
	for i, word := range words[2:] {
		if i == 0 {
			line += " --"
		}
		line += " " + quoted(word)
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
		return usageError("leave out --restart for a Deployment", "--restart %s makes one Pod alone, not %d", policy, c.Int("replicas"))
	case makesPod(c):
		return nil
	case fixed == "Never":
		return usageError("leave --restart out", "--restart %s: with --once, --every, -i, -t or --rm there is one Pod, which never restarts", policy)
	}
	return usageError("--once runs it to its end, as a Job",
		"--restart %s: %s makes a Deployment, whose Pods always restart", policy, c.Command.HelpName)
}

// The parts of a Deployment that run fills in, in the order in which people
// write them.
type (
	meta struct {
		Name      string            `json:"name,omitempty"`
		Namespace string            `json:"namespace,omitempty"`
		Labels    map[string]string `json:"labels,omitempty"`
	}
	deployment struct {
		APIVersion string         `json:"apiVersion"`
		Kind       string         `json:"kind"`
		Metadata   meta           `json:"metadata"`
		Spec       deploymentSpec `json:"spec"`
	}
	deploymentSpec struct {
		Replicas int         `json:"replicas"`
		Selector selector    `json:"selector"`
		Strategy *strategy   `json:"strategy,omitempty"`
		Template podTemplate `json:"template"`
	}
	selector struct {
		MatchLabels map[string]string `json:"matchLabels"`
	}
	podTemplate struct {
		Metadata meta    `json:"metadata"`
		Spec     podSpec `json:"spec"`
	}
	podSpec struct {
		Containers []container `json:"containers"`
		Volumes    []podVolume `json:"volumes,omitempty"`
	}
	container struct {
		Name      string     `json:"name"`
		Image     string     `json:"image"`
		Command   []string   `json:"command,omitempty"`
		Args      []string   `json:"args,omitempty"`
		Ports     []port     `json:"ports,omitempty"`
		Env       []variable `json:"env,omitempty"`
		Resources *resources `json:"resources,omitempty"`
		Ready     *probe     `json:"readinessProbe,omitempty"`

		VolumeMounts []volumeMount `json:"volumeMounts,omitempty"`
	}
	port struct {
		ContainerPort int    `json:"containerPort"`
		Protocol      string `json:"protocol,omitempty"`
	}
	variable struct {
		Name  string `json:"name"`
		Value string `json:"value"`
	}
	resources struct {
		Requests map[string]string `json:"requests"`
		Limits   map[string]string `json:"limits"`
	}
)

// runContainer is the container that the flags describe.
func (s *session) runContainer(c *cli.Context) (container, error) {
	name := c.Args().First()
	main := container{Name: name, Image: c.String("image")}
	if c.Bool("command") {
		main.Command = s.trailing
	} else {
		main.Args = s.trailing
	}
	var err error
	if main.Ports, err = parsePorts(c.StringSlice("port")); err != nil {
		return main, err
	}
	if main.Ready, err = probeOfRun(c.String("ready"), main.Ports); err != nil {
		return main, err
	}
	if main.Env, err = parseEnv(c.StringSlice("env")); err != nil {
		return main, err
	}
	amounts := map[string]string{}
	for _, resource := range []string{"cpu", "memory"} {
		if amount := c.String(resource); amount != "" {
			amounts[resource] = amount
		}
	}
	if len(amounts) > 0 {
		main.Resources = &resources{Requests: amounts, Limits: amounts}
	}
	return main, nil
}

func (s *session) runManifest(c *cli.Context, volumes []mountedVolume) ([]byte, error) {
	name := c.Args().First()
	main, err := s.runContainer(c)
	if err != nil {
		return nil, err
	}
	mounted := main.mount(volumes)
	labels, err := labelsOfRun(c)
	if err != nil {
		return nil, err
	}
	document, err := json.Marshal(deployment{
		APIVersion: "apps/v1", Kind: "Deployment",
		Metadata: meta{Name: name, Namespace: c.String("namespace"), Labels: labels},
		Spec: deploymentSpec{
			Replicas: c.Int("replicas"),
			Selector: selector{MatchLabels: map[string]string{"app": labels["app"]}},
			Strategy: strategyFor(volumes),
			Template: podTemplate{Metadata: meta{Labels: labels}, Spec: podSpec{Containers: []container{main}, Volumes: mounted}},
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
	for _, text := range separateList(c.StringSlice("labels")) {
		key, value, given := strings.Cut(text, "=")
		if !given || key == "" {
			return nil, usageError("", "--labels %q: want KEY=VALUE", text)
		}
		labels[key] = value
	}
	return labels, nil
}

func parsePorts(texts []string) ([]port, error) {
	var ports []port
	for _, text := range texts {
		number, protocol, _ := strings.Cut(text, "/")
		n, err := strconv.Atoi(number)
		protocol = strings.ToUpper(protocol)
		if err != nil || n < 1 || n > 65535 || protocol != "" && protocol != "TCP" && protocol != "UDP" {
			hint := ""
			if at := strings.LastIndexByte(text, ':'); at >= 0 {
				hint = "--port " + text[at+1:] + ", and then, to be reached from outside:" + strings.TrimPrefix(publishing("NAME", text), " &&")
			}
			return nil, usageError(hint, "--port %q: want a number up to 65535, with /udp where it is not TCP", text)
		}
		ports = append(ports, port{ContainerPort: n, Protocol: protocol})
	}
	return ports, nil
}

func parseEnv(texts []string) ([]variable, error) {
	var variables []variable
	for _, text := range texts {
		name, value, given := strings.Cut(text, "=")
		if !given {
			value, given = os.LookupEnv(name)
		}
		if name == "" || !given {
			return nil, usageError("", "--env %q: want NAME=VALUE, or the NAME of a variable that is set here", text)
		}
		if err := checkUTF8(name, value); err != nil {
			return nil, err
		}
		variables = append(variables, variable{Name: name, Value: value})
	}
	return variables, nil
}

// checkUTF8 rejects a variable that JSON would silently alter.
func checkUTF8(name, value string) error {
	if utf8.ValidString(name) && utf8.ValidString(value) {
		return nil
	}
	return usageError("put the value into a Secret and mount that as a file", "the variable %q is not valid UTF-8", name)
}

// printManifest prints what run would send.
func (s *session) printManifest(c *cli.Context, document []byte, format string) error {
	if !c.Bool("dry-run") {
		return usageError("add --dry-run", "-o %s prints the manifest and runs nothing", format)
	}
	var err error
	switch format {
	case "json":
		document, err = indentJSON(document)
	case "yaml":
		document, err = yamlOf(document)
	default:
		return usageError("", "there is no output format %q here: want yaml or json", format)
	}
	if err != nil {
		return err
	}
	_, err = s.stdout.Write(document)
	return err
}

// yamlOf writes JSON as YAML, its keys in their order.
func yamlOf(document []byte) ([]byte, error) {
	var node yaml.Node
	if err := yaml.Unmarshal(document, &node); err != nil {
		return nil, fmt.Errorf("read JSON: %w", err)
	}
	blockStyle(&node)
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	if err := errors.Join(encoder.Encode(&node), encoder.Close()); err != nil {
		return nil, fmt.Errorf("write YAML: %w", err)
	}
	return out.Bytes(), nil
}

// blockStyle drops JSON's brackets, and quotes where the text stays text
// without them.
func blockStyle(node *yaml.Node) {
	node.Style = 0
	for _, child := range node.Content {
		blockStyle(child)
	}
}
