package compose

import (
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// A pod gathers what the services of one Pod ask for.
type pod struct {
	c           *converter
	app         string
	group       []types.ServiceConfig
	containers  []any
	before      []any // containers that the others wait for, and that go on
	volumes     map[string]object
	labels      object
	annotations object
	selector    object   // of its node
	security    object   // of the whole Pod
	groups      []any    // of its processes
	published   []any    // ports that are open on every node
	ephemeral   []object // the same, on ports that the cluster chooses
	hostPorts   bool     // it has ports of its node, so its successor cannot start beside it
	writes      bool     // to volumes that outlive it, so that no two may run at once
	nodePaths   bool     // it has folders of a node, and the file does not say of which
}

func (p *pod) meta() object {
	meta := object{"labels": p.labels}
	put(meta, "annotations", p.annotations)
	return meta
}

// spec is all of the Pod's. What a Pod has once is taken from its first service.
func (p *pod) spec() object {
	spec := object{"containers": p.containers, "enableServiceLinks": false}
	put(spec, "initContainers", p.before)
	var volumes []any
	for _, name := range sortedKeys(p.volumes) {
		volumes = append(volumes, p.volumes[name])
	}
	put(spec, "volumes", volumes)
	p.network(spec)
	p.placement(spec)
	put(spec, "nodeSelector", p.selector)
	put(p.security, "supplementalGroups", p.groups)
	put(spec, "securityContext", p.security)
	var grace *types.Duration
	for _, s := range p.group {
		if s.StopGracePeriod != nil && (grace == nil || *s.StopGracePeriod > *grace) {
			grace = s.StopGracePeriod
		}
		put(spec, "hostPID", s.Pid == "host")
		put(spec, "hostIPC", s.Ipc == "host")
		put(spec, "shareProcessNamespace", s.Init != nil && *s.Init && s.Pid != "host")
	}
	if grace != nil {
		spec["terminationGracePeriodSeconds"] = seconds(grace)
	}
	return spec
}

// at is the line of an attribute of a service.
func (p *pod) at(s types.ServiceConfig, path ...string) string {
	return p.c.sources.at(append([]string{"services", s.Name}, path...)...)
}

// add makes the container of a service.
func (p *pod) add(s types.ServiceConfig) {
	p.checkEnvironment(s)
	p.settings(s)
	container := object{"name": objectName(s.Name), "image": s.Image}
	p.command(s, container)
	put(container, "workingDir", s.WorkingDir)
	put(container, "env", environment(s.Environment))
	put(container, "ports", p.ports(s))
	put(container, "volumeMounts", p.mounts(s))
	put(container, "tty", s.Tty)
	put(container, "stdin", s.StdinOpen)
	put(container, "readinessProbe", p.probe(s))
	put(container, "resources", p.resources(s))
	put(container, "securityContext", p.securityOf(s))
	put(container, "lifecycle", p.lifecycle(s))
	p.pinImage(s, container)
	for _, name := range sortedKeys(s.Annotations) {
		p.annotations[name] = s.Annotations[name]
	}
	if waits := p.waitsFor(s); waits != nil {
		p.starts(s, *waits, container)
		return
	}
	p.containers = append(p.containers, container)
}

// waitsFor finds a service of the same Pod that may not start before this one is healthy.
func (p *pod) waitsFor(s types.ServiceConfig) *types.ServiceConfig {
	for _, other := range p.group {
		if other.DependsOn[s.Name].Condition == types.ServiceConditionHealthy {
			return &other
		}
	}
	return nil
}

// starts has a container run before the others, and on beside them: a program that goes out by a VPN
// must not do so by another way until that stands.
func (p *pod) starts(s, waits types.ServiceConfig, container object) {
	probe, _ := container["readinessProbe"].(object)
	if probe == nil {
		p.c.refuse(p.at(waits, "depends_on", s.Name), "write its healthcheck into the file: that of the image is not known here", "%s waits until %s is healthy, which has no healthcheck", waits.Name, s.Name)
		return
	}
	startup := maps.Clone(probe)
	startup["failureThreshold"] = 1_000_000 // it is not ended for being slow
	container["startupProbe"], container["restartPolicy"] = startup, "Always"
	p.before = append(p.before, container)
}

// volume adds a volume to the Pod, and returns its name there. Another one of that name gets a
// number.
func (p *pod) volume(name string, source object) string {
	for i := 2; ; i++ {
		source["name"] = name
		have, taken := p.volumes[name]
		if !taken || reflect.DeepEqual(have, source) {
			p.volumes[name] = source
			return name
		}
		name = strings.TrimSuffix(name, "-"+strconv.Itoa(i-1)) + "-" + strconv.Itoa(i)
	}
}

// command sets what runs. As in Compose, an entrypoint of the file takes the image's command away.
func (p *pod) command(s types.ServiceConfig, container object) {
	switch {
	case s.Entrypoint != nil && len(s.Entrypoint) == 0 && len(s.Command) > 0:
		container["command"] = literals(s.Command)
		return
	case s.Entrypoint != nil && len(s.Entrypoint) == 0:
		p.c.refuse(p.at(s, "entrypoint"), "write what is to run under command", "the entrypoint of the image is taken away, and nothing is there in its place")
	case s.Command != nil && len(s.Command) == 0 && len(s.Entrypoint) == 0:
		p.c.warn(p.at(s, "command"), "command: it is empty, and the image's own is run")
	}
	put(container, "command", literals(s.Entrypoint))
	put(container, "args", literals(s.Command))
}

// probe says when a container is ready. It never ends one, as Docker does not either.
func (p *pod) probe(s types.ServiceConfig) object {
	h := s.HealthCheck
	if h == nil || h.Disable || len(h.Test) == 0 || h.Test[0] == "NONE" {
		return nil
	}
	command := literals(h.Test)
	switch h.Test[0] {
	case "CMD":
		command = literals(h.Test[1:])
	case "CMD-SHELL":
		command = []any{"/bin/sh", "-c", strings.Join(h.Test[1:], " ")}
	}
	if len(command) == 0 {
		p.c.refuse(p.at(s, "healthcheck", "test"), "", "the test is empty")
		return nil
	}
	probe := object{"exec": object{"command": command}, "periodSeconds": 30, "timeoutSeconds": 30}
	if h.Interval != nil && *h.Interval > 0 {
		probe["periodSeconds"] = seconds(h.Interval)
	}
	if h.Timeout != nil && *h.Timeout > 0 {
		probe["timeoutSeconds"] = seconds(h.Timeout)
	}
	if h.Retries != nil && *h.Retries > 0 {
		probe["failureThreshold"] = int(*h.Retries) //nolint:gosec // the server refuses what is too much
	}
	return probe
}

// isProbed tells whether a container is not ready as soon as it runs.
func (p *pod) isProbed() bool {
	return len(p.before) > 0 || slices.ContainsFunc(p.containers, func(c any) bool {
		container, _ := c.(object)
		return container["readinessProbe"] != nil
	})
}

// lifecycle are the commands that run after the start and before the end.
func (p *pod) lifecycle(s types.ServiceConfig) object {
	out := object{}
	put(out, "stopSignal", s.StopSignal)
	for name, hooks := range map[string][]types.ServiceHook{"post_start": s.PostStart, "pre_stop": s.PreStop} {
		if len(hooks) == 0 {
			continue
		}
		if len(hooks) > 1 {
			p.c.refuse(p.at(s, name), "join them in one shell command", "%s: several commands are not supported", name)
			continue
		}
		key := map[string]string{"post_start": "postStart", "pre_stop": "preStop"}[name]
		out[key] = object{"exec": object{"command": literals(hooks[0].Command)}}
	}
	return out
}

// environment is the list of variables. A name without a value is one that the shell does not have.
func environment(variables types.MappingWithEquals) []any {
	var out []any
	for _, name := range sortedKeys(variables) {
		if value := variables[name]; value != nil {
			out = append(out, object{"name": name, "value": literal(*value)})
		}
	}
	return out
}

// literal writes a text so that Kubernetes puts nothing in place of $(NAME).
func literal(text string) string {
	var out strings.Builder
	for i := range len(text) {
		out.WriteByte(text[i])
		if text[i] == '$' && i+1 < len(text) && (text[i+1] == '(' || text[i+1] == '$') {
			out.WriteByte('$')
		}
	}
	return out.String()
}

func literals(words []string) []any {
	var out []any
	for _, word := range words {
		out = append(out, literal(word))
	}
	return out
}

// seconds rounds up, as nothing here is shorter than a second.
func seconds(d *types.Duration) int {
	return int((*d + 999_999_999) / 1_000_000_000)
}

// put sets what is not empty.
func put[V any](o object, key string, value V) {
	switch v := any(value).(type) {
	case string:
		if v == "" {
			return
		}
	case bool:
		if !v {
			return
		}
	case []any:
		if len(v) == 0 {
			return
		}
	case object:
		if len(v) == 0 {
			return
		}
	}
	o[key] = value
}

// runsOnce tells a service that does its work and ends from one that goes on.
func (c *converter) runsOnce(s types.ServiceConfig) bool {
	needed := false
	for _, other := range c.project.Services {
		d, depends := other.DependsOn[s.Name]
		if depends && d.Condition == types.ServiceConditionCompletedSuccessfully {
			return true
		}
		needed = needed || depends
	}
	restart := s.Restart
	if s.Deploy != nil && s.Deploy.RestartPolicy != nil {
		restart = s.Deploy.RestartPolicy.Condition
	}
	switch {
	case needed, len(s.Ports)+len(s.Expose) > 0, s.HealthCheck != nil, s.GetScale() != 1, s.Deploy != nil && s.Deploy.Mode == "global":
		return false
	case restart == "no" || restart == "none":
		return true
	case restart == "" || strings.HasPrefix(restart, "on-failure"):
		// A script that is given after what it needs prepares something.
		return len(s.DependsOn) > 0 && slices.Contains(slices.Concat(s.Entrypoint, s.Command), "-c")
	}
	return false
}
