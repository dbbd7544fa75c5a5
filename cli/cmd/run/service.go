package run

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ofTemplate are flags of run for what "run --from" takes from the template.
var ofTemplate = []string{"replicas", "port", "labels", "volume", "cpu", "memory", "once", "every", "time-zone", "no-wait", "output", "dry-run", "restart"}

// runService runs a command in a Pod like those of a workload: the one that --from names, or a
// service of a Compose project. It reports whether the command line asks for that.
func runService(s *cmdutil.Session, c *cli.Context) (bool, error) {
	words, from := c.Args().Slice(), c.String("from")
	var proj string
	if from == "" {
		if len(words) == 0 || strings.ContainsAny(words[0], "/:") {
			return false, nil
		}
		if proj = project.NameForRun(s, c); proj == "" {
			return false, nil
		}
		from, words = words[0], words[1:]
	}
	made, err := podOfFlags(s, c, append(words, s.Trailing...), proj != "")
	if err != nil {
		return true, err
	}
	cluster, object, err := templateToRun(s, c, proj, from)
	if err != nil || object == nil {
		return err != nil, err
	}
	document, name, err := made.manifest(object, cluster.Namespace)
	if err != nil {
		return true, err
	}
	if err := c.Set("stdin", strconv.FormatBool(made.stdin)); err != nil {
		return true, err
	}
	return true, runPod(s, c, cluster, name, document, made.tty)
}

// templateToRun returns the workload that name refers to, or nil if it is not a service of project.
// A service is taken from the Compose file if there is one, and otherwise from the cluster.
func templateToRun(s *cmdutil.Session, c *cli.Context, proj, name string) (*client.Cluster, map[string]any, error) {
	var cluster *client.Cluster
	var ref *skeinv1.ObjectRef
	var err error
	if proj == "" {
		if cluster, err = target.ConnectFor(s, c, []string{name}); err != nil {
			return nil, nil, err
		}
		ref = resource.PodRef(c.Context, cluster, cluster.Namespace, name)
	} else {
		if cluster, err = s.Connect(c); err != nil {
			return nil, nil, err
		}
		m, err := project.ServiceInFile(s, c, proj, name)
		if err != nil {
			return nil, nil, err
		}
		if m != nil {
			if err := refuseTemplateFlags(c, name); err != nil {
				return nil, nil, err
			}
			object, err := project.PrepareRun(s, c, cluster, m, name)
			return cluster, object, err
		}
		ref = &skeinv1.ObjectRef{Kind: "deployment", Namespace: proj, Name: compose.Namespace(name)}
		if !resource.Exists(c.Context, cluster, ref) {
			ref = resource.PodRef(c.Context, cluster, proj, name)
		}
		if ref.GetKind() == "pod" {
			return nil, nil, nil
		}
		cluster.Namespace = proj
	}
	if err := refuseTemplateFlags(c, resource.FormatRef(ref)); err != nil {
		return nil, nil, err
	}
	object, _, err := resource.Read(c.Context, cluster, ref)
	return cluster, object, err
}

func refuseTemplateFlags(c *cli.Context, workload string) error {
	for _, name := range ofTemplate {
		if c.IsSet(name) && (name != "port" || project.NameInPortFlag(c) == "") {
			return clierr.Usage("leave --"+name+" out", "--%s: the Pod is like those of %s", name, workload)
		}
	}
	return nil
}

// podOfFlags returns the overrides that the flags ask for. For a service of a project, the streams
// and the command's words are treated as "docker compose run" does.
func podOfFlags(s *cmdutil.Session, c *cli.Context, command []string, service bool) (*podOfService, error) { //nolint:revive // the kind of target
	p := &podOfService{
		tty: ttyOfRun(s, c), stdin: c.Bool("stdin"), replaces: c.Bool("command"), command: slices.Clone(command), user: c.String("user"), workdir: c.String("workdir"),
	}
	var err error
	if p.env, err = spec.ParseEnv(c.StringSlice("env")); err != nil {
		return nil, err
	}
	if c.IsSet("entrypoint") {
		entrypoint, err := compose.SplitCommand(c.String("entrypoint"))
		if err != nil {
			return nil, clierr.Usage("", "--entrypoint: %s", err)
		}
		if p.command, p.replaces = append(entrypoint, command...), true; len(p.command) == 0 {
			return nil, clierr.Usage("", "--entrypoint is empty and there is no command")
		}
	}
	if !service {
		return p, nil
	}
	p.stdin, p.tty = project.StreamDefaults(s, c)
	p.tty = p.tty && (s.InTTY || !p.stdin)
	for i, word := range p.command {
		p.command[i] = compose.Literal(word)
	}
	for i, v := range p.env {
		p.env[i].Value = compose.Literal(v.Value)
	}
	return p, nil
}

// podOfService is what differs in the Pod of "run --from" from those of its template.
type podOfService struct {
	command       []string
	replaces      bool // the entrypoint, too
	env           []spec.EnvVar
	stdin, tty    bool
	user, workdir string
}

// manifest is a Pod that ends, and that nobody takes for one of the service: it has neither its ports
// nor the labels by which others find it.
func (p *podOfService) manifest(service map[string]any, namespace string) (document []byte, name string, err error) {
	owner, _ := output.Field(service, "metadata", "name").(string)
	objSpec, _ := output.Field(service, "spec", "template", "spec").(map[string]any)
	containers, _ := objSpec["containers"].([]any)
	if len(containers) == 0 {
		return nil, "", clierr.Usage("name a Deployment, StatefulSet, DaemonSet or Job", "%s has no template for Pods", owner)
	}
	main, _ := containers[0].(map[string]any)
	inits, _ := objSpec["initContainers"].([]any)
	for i, one := range slices.Concat(containers, inits) {
		// The first service of a shared Pod can be a sidecar that the others wait for.
		sidecar := i >= len(containers) && output.Field(one, "restartPolicy") == "Always" && output.Field(service, "metadata", "labels", compose.PartOf) == namespace
		if own, _ := one.(map[string]any); own["name"] == owner && (i < len(containers) || sidecar) {
			if main = own; sidecar {
				delete(objSpec, "initContainers")
				delete(main, "restartPolicy")
			}
		}
	}
	if p.workdir != "" {
		main["workingDir"] = p.workdir
	}
	for _, part := range []string{"ports", "livenessProbe", "readinessProbe", "startupProbe", "lifecycle"} {
		delete(main, part)
	}
	if len(p.command) > 0 {
		main["args"] = p.command
	}
	if len(p.command) > 0 && p.replaces {
		main["command"] = p.command
		delete(main, "args")
	}
	main["env"] = p.variables(main["env"])
	main["stdin"], main["stdinOnce"], main["tty"] = p.stdin, p.stdin, p.tty
	if objSpec["hostname"] == owner && output.Field(service, "metadata", "labels", compose.PartOf) == namespace {
		delete(objSpec, "hostname") // the service's name must resolve to the service, not to this Pod
	}
	objSpec["containers"], objSpec["restartPolicy"] = []any{main}, "Never"

	labels, _ := output.Field(service, "spec", "template", "metadata", "labels").(map[string]any)
	selects, _ := output.Field(service, "spec", "selector", "matchLabels").(map[string]any)
	maps.DeleteFunc(labels, func(key string, _ any) bool {
		_, chosen := selects[key]
		return chosen || key == "app" || strings.Contains(key, "job-name") || strings.Contains(key, "controller-uid")
	})
	notes, _ := output.Field(service, "spec", "template", "metadata", "annotations").(map[string]any)
	delete(notes, spec.AnnotationRestartedAt)
	compose.RenewAnonymousVolumes(objSpec, notes)
	if p.user != "" {
		if notes == nil {
			notes = map[string]any{}
		}
		notes[fmt.Sprint("skein.dev/user.", main["name"])] = p.user
		security, _ := main["securityContext"].(map[string]any)
		delete(security, "runAsUser")
		delete(security, "runAsGroup")
	}
	// The annotations of a container that the Pod does not have would be refused.
	maps.DeleteFunc(notes, func(key string, _ any) bool {
		container, ok := strings.CutPrefix(key, "skein.dev/user.")
		return ok && container != main["name"] && !slices.ContainsFunc(inits, func(c any) bool { return objSpec["initContainers"] != nil && output.Field(c, "name") == container })
	})
	name = fmt.Sprintf("%.50s-run-%s", owner, strings.ToLower(rand.Text()[:5]))
	document, err = json.Marshal(map[string]any{
		"apiVersion": "v1", "kind": "Pod", "spec": objSpec,
		"metadata": map[string]any{"name": name, "namespace": namespace, "labels": labels, "annotations": notes},
	})
	if err != nil {
		return nil, "", fmt.Errorf("encode the pod: %w", err)
	}
	return document, name, nil
}

// variables are those of the template, less those that are given anew.
func (p *podOfService) variables(of any) []any {
	given := map[any]bool{}
	for _, one := range p.env {
		given[one.Name] = true
	}
	list, _ := of.([]any)
	out := []any{}
	for _, one := range list {
		if !given[output.Field(one, "name")] {
			out = append(out, one)
		}
	}
	for _, one := range p.env {
		out = append(out, one)
	}
	return out
}
