package compose

import (
	"cmp"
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
	var grace types.Duration
	for _, s := range p.group {
		p.checkDeploy(s)
		grace = max(grace, *cmp.Or(s.StopGracePeriod, new(defaultStopGrace)))
		put(spec, "hostPID", s.Pid == "host")
		put(spec, "hostIPC", s.Ipc == "host")
		put(spec, "shareProcessNamespace", s.Init != nil && *s.Init && s.Pid != "host")
	}
	spec["terminationGracePeriodSeconds"] = seconds(&grace)
	return spec
}

// at is the line of an attribute of a service.
func (p *pod) at(s types.ServiceConfig, path ...string) string {
	return p.c.sources.at(append([]string{"services", s.Name}, path...)...)
}

// add makes the container of a service.
func (p *pod) add(s types.ServiceConfig) {
	p.checkEnvironment(s)
	p.unsetEnvironment(s)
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
	if !p.startsFirst(s, container) {
		p.restart(s)
		p.containers = append(p.containers, container)
	}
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
