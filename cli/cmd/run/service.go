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
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/apifields"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/releasewatch"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/internal/project/composenet"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// templateFlags lists the run flags that conflict with running a Pod from a workload's template.
var templateFlags = []string{"replicas", "port", "labels", "volume", "cpu", "memory", "once", "every", "time-zone", "no-wait", "output", "dry-run", "restart"}

// runService runs a command in a Pod that is based on a workload: either the workload given with
// --from, or a Compose service. It returns false if the command line names neither.
func runService(s *cmdutil.Session, c *cli.Context) (bool, error) {
	words := c.Args().Slice()
	from := c.String("from")
	var proj string
	if from == "" {
		if len(words) == 0 || strings.ContainsAny(words[0], "/:") {
			return false, nil
		}

		proj = projectflags.NameForRun(s, c)
		if proj == "" {
			return false, nil
		}
		from, words = words[0], words[1:]
	}
	overrides, err := overridesFromFlags(s, c, append(words, s.Trailing...), proj != "")
	if err != nil {
		return true, err
	}
	cluster, object, err := templateToRun(s, c, proj, from)
	if err != nil || object == nil {
		return err != nil, err
	}
	document, name, err := overrides.manifest(object, cluster.Namespace)
	if err != nil {
		return true, err
	}
	if err := c.Set("stdin", strconv.FormatBool(overrides.stdin)); err != nil {
		return true, err
	}
	return true, runPod(s, c, cluster, name, document, overrides.tty)
}

// templateToRun returns the workload that name refers to. If proj is set and name is not one of its
// services, it returns nil. A service is read from the Compose file if there is one, and otherwise
// from the cluster. It is read again after a trial, which decides which version matches the data.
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
		m, err := convert.ServiceInFile(c.Context, projectflags.Parse(s, c), proj, name)
		if err != nil {
			return nil, nil, err
		}
		if m != nil {
			if err := rejectTemplateFlags(c, name); err != nil {
				return nil, nil, err
			}
			waited, err := releasewatch.AwaitTrial(c.Context, s, cluster, proj)
			if err != nil {
				return nil, nil, err
			}
			if waited {
				return templateToRun(s, c, proj, name)
			}
			object, err := project.PrepareRun(c.Context, projectflags.Parse(s, c), cluster, m, name)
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
	if err := rejectTemplateFlags(c, resource.FormatRef(ref)); err != nil {
		return nil, nil, err
	}
	object, _, err := resource.Read(c.Context, cluster, ref)
	if err != nil || output.Field(object, "metadata", "labels", compose.PartOf) != cluster.Namespace {
		return cluster, object, err
	}

	waited, err := releasewatch.AwaitTrial(c.Context, s, cluster, cluster.Namespace)
	if err == nil && waited {
		return templateToRun(s, c, proj, name)
	}
	return cluster, object, err
}

func rejectTemplateFlags(c *cli.Context, workload string) error {
	for _, name := range templateFlags {
		if c.IsSet(name) && (name != "port" || projectflags.NameInPortFlag(c) == "") {
			return clierr.Usage("omit --"+name, "--%s cannot be used when the Pod is based on %s", name, workload)
		}
	}
	return nil
}

// overridesFromFlags returns the overrides that the flags specify. For a Compose service, the
// streams and the command are handled as in "docker compose run".
func overridesFromFlags(s *cmdutil.Session, c *cli.Context, command []string, service bool) (*podOverrides, error) {
	p := &podOverrides{
		tty: useTTY(s, c), stdin: c.Bool("stdin"), replaceEntrypoint: c.Bool("command"), command: slices.Clone(command), user: c.String("user"), workdir: c.String("workdir"),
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

		p.command = append(entrypoint, command...)
		p.replaceEntrypoint = true
		if len(p.command) == 0 {
			return nil, clierr.Usage("", "--entrypoint is empty and no command was given")
		}
	}
	if !service {
		return p, nil
	}
	p.stdin, p.tty = projectflags.StreamDefaults(s, c)
	p.tty = p.tty && (s.InTTY || !p.stdin)
	for i, word := range p.command {
		p.command[i] = compose.Literal(word)
	}
	for i, v := range p.env {
		p.env[i].Value = compose.Literal(v.Value)
	}
	return p, nil
}

// podOverrides holds the differences between a "run --from" Pod and the workload's template.
type podOverrides struct {
	command           []string
	replaceEntrypoint bool // command also replaces the entrypoint
	env               []corev1.EnvVar
	stdin, tty        bool
	user, workdir     string
}

// manifest builds a one-off Pod from the workload's template. It drops the ports and selector
// labels so that the Pod is not mistaken for a replica.
func (p *podOverrides) manifest(service map[string]any, namespace string) (document []byte, name string, err error) {
	owner, _ := output.Field(service, "metadata", "name").(string)
	template := compose.Object{Fields: service}.Template()
	objSpec, _ := output.Field(template, "spec").(map[string]any)
	containers, _ := objSpec["containers"].([]any)
	if len(containers) == 0 {
		return nil, "", clierr.Usage("specify a Deployment, StatefulSet, DaemonSet, Job or CronJob", "%s has no Pod template", owner)
	}
	main, _ := containers[0].(map[string]any)
	inits, _ := objSpec["initContainers"].([]any)
	for i, item := range slices.Concat(containers, inits) {
		// In a Pod that several services share, the first service can be a sidecar: an init
		// container that the other services wait for.
		sidecar := i >= len(containers) && output.Field(item, "restartPolicy") == "Always" && output.Field(service, "metadata", "labels", compose.PartOf) == namespace
		if container, _ := item.(map[string]any); container["name"] == owner && (i < len(containers) || sidecar) {
			main = container
			if sidecar {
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
	if len(p.command) > 0 && p.replaceEntrypoint {
		main["command"] = p.command
		delete(main, "args")
	}
	main["env"] = p.mergeEnv(main["env"])
	main["stdin"] = p.stdin
	main["stdinOnce"] = p.stdin
	main["tty"] = p.tty
	if objSpec["hostname"] == owner {
		delete(objSpec, "hostname") // the service's name must resolve to the service, not to this Pod
	}
	objSpec["containers"] = []any{main}
	objSpec["restartPolicy"] = "Never"

	labels, _ := output.Field(template, "metadata", "labels").(map[string]any)
	if app, labeled := labels["app"]; labeled && labels[compose.PartOf] == namespace {
		labels[composenet.LabelOneOffOf] = app // for the NetworkPolicies that confine the service
	}
	selector, _ := output.Field(service, "spec", "selector", "matchLabels").(map[string]any)
	maps.DeleteFunc(labels, func(key string, _ any) bool {
		_, inSelector := selector[key]
		return inSelector || key == "app" || strings.Contains(key, "job-name") || strings.Contains(key, "controller-uid")
	})
	annotations, _ := output.Field(template, "metadata", "annotations").(map[string]any)
	delete(annotations, spec.AnnotationRestartedAt)
	compose.KeepOutput(annotations)
	compose.RenewAnonymousVolumes(objSpec, annotations)
	if p.user != "" {
		if annotations == nil {
			annotations = map[string]any{}
		}
		annotations[fmt.Sprint("skein.dev/user.", main["name"])] = p.user
		security, _ := main["securityContext"].(map[string]any)
		delete(security, "runAsUser")
		delete(security, "runAsGroup")
	}
	// The server rejects annotations for containers that the Pod does not have.
	maps.DeleteFunc(annotations, func(key string, _ any) bool {
		container, ok := strings.CutPrefix(key, "skein.dev/user.")
		return ok && container != main["name"] && !slices.ContainsFunc(inits, func(c any) bool { return objSpec["initContainers"] != nil && output.Field(c, "name") == container })
	})
	name = fmt.Sprintf("%.50s-run-%s", owner, strings.ToLower(rand.Text()[:5]))
	document, err = json.Marshal(map[string]any{
		"apiVersion": "v1", "kind": "Pod", "spec": objSpec,
		"metadata": map[string]any{"name": name, "namespace": namespace, "labels": labels, "annotations": annotations},
	})
	if err != nil {
		return nil, "", fmt.Errorf("encode Pod: %w", err)
	}
	return document, name, nil
}

// mergeEnv returns the template's environment with the overrides applied.
func (p *podOverrides) mergeEnv(templateEnv any) []any {
	overridden := map[any]bool{}
	for _, item := range p.env {
		overridden[item.Name] = true
	}
	list, _ := templateEnv.([]any)
	out := []any{}
	for _, item := range list {
		if !overridden[output.Field(item, "name")] {
			out = append(out, item)
		}
	}
	for _, item := range p.env {
		out = append(out, apifields.Encode(item))
	}
	return out
}
