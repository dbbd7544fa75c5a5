package compose

import (
	"cmp"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// pod accumulates the settings of the services that share one Pod.
type pod struct {
	c              *converter
	app            string
	group          []types.ServiceConfig
	containers     []any
	initContainers []any // containers that the others wait for, including sidecars
	volumes        map[string]object
	labels         object
	annotations    object
	selector       object   // node selector
	security       object   // Pod-level security context
	groups         []any    // supplemental groups
	published      []any    // ports published on every node
	ephemeral      []object // ports published on a node port that the cluster chooses
	hostPorts      bool     // uses host ports, so old and new Pods cannot overlap
	exclusive      bool     // writes to a host path or has a volume with one writer, so they cannot either
	nodePaths      bool     // mounts host paths without selecting a node

	ipv6     []binding       // the ports on which Docker would listen over IPv6
	overIPv4 map[string]bool // the names of those in published on which it would listen over IPv4

	placed map[string]string // see inplace.Mounts

	protections []*protection // of the named volumes that the project creates
	claimWrites []volumeMount // the writable mounts of claims
}

func (p *pod) meta() object {
	meta := object{"labels": p.labels}
	put(meta, "annotations", p.annotations)
	return meta
}

// spec returns the Pod spec. Pod-wide settings come from the first service.
func (p *pod) spec() object {
	spec := object{"containers": p.containers, "enableServiceLinks": false}
	put(spec, "initContainers", p.initContainers)
	var volumes []any
	for _, name := range sortedKeys(p.volumes) {
		volumes = append(volumes, p.volumes[name])
	}
	put(spec, "volumes", volumes)
	p.placement(spec)
	p.network(spec) // it may select a node, unless the constraints have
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

// at returns the file and line of a service's attribute.
func (p *pod) at(s types.ServiceConfig, path ...string) string {
	return p.c.sources.at(append([]string{"services", s.Name}, path...)...)
}

// add adds the container for a service.
func (p *pod) add(s types.ServiceConfig) {
	p.checkEnvironment(s)
	p.checkTemplates(s)
	p.warnOddSpaces(s)
	p.unsetEnvironment(s)
	p.settings(s)
	container := object{"name": objectName(s.Name), "image": s.Image}
	p.command(s, container)
	put(container, "workingDir", s.WorkingDir)
	put(container, "env", p.environment(s))
	put(container, "ports", p.ports(s))
	put(container, "volumeMounts", p.mounts(s))
	put(container, "tty", s.Tty)
	put(container, "stdin", s.StdinOpen)
	put(container, "readinessProbe", p.probe(s))
	put(container, "resources", p.resources(s))
	put(container, "securityContext", p.securityContext(s))
	put(container, "lifecycle", p.lifecycle(s))
	p.pinImage(s, container)
	for _, name := range sortedKeys(s.Annotations) {
		p.annotations[name] = s.Annotations[name]
	}
	if !p.addIfInit(s, container) {
		p.restart(s)
		p.containers = append(p.containers, container)
	}
}

// volume adds a volume to the Pod and returns its name. If a different volume already has the
// requested name, a numeric suffix is added.
func (p *pod) volume(name string, source object) string {
	for i := 2; ; i++ {
		source["name"] = name
		existing, taken := p.volumes[name]
		if !taken || reflect.DeepEqual(existing, source) {
			p.volumes[name] = source
			return name
		}
		name = strings.TrimSuffix(name, "-"+strconv.Itoa(i-1)) + "-" + strconv.Itoa(i)
	}
}

// isProbed reports whether the Pod can be running but not yet ready.
func (p *pod) isProbed() bool {
	return len(p.initContainers) > 0 || slices.ContainsFunc(p.containers, func(c any) bool {
		container, _ := c.(object)
		return container["readinessProbe"] != nil
	})
}

// lifecycle returns the container's stop signal and its post-start and pre-stop hooks.
func (p *pod) lifecycle(s types.ServiceConfig) object {
	out := object{}
	put(out, "stopSignal", s.StopSignal)
	for name, hooks := range map[string][]types.ServiceHook{"post_start": s.PostStart, "pre_stop": s.PreStop} {
		if len(hooks) == 0 {
			continue
		}
		if len(hooks) > 1 {
			p.c.refuse(p.at(s, name), "combine them into one shell command", "%s: multiple commands are not supported", name)
			continue
		}
		key := map[string]string{"post_start": "postStart", "pre_stop": "preStop"}[name]
		out[key] = object{"exec": object{"command": literals(hooks[0].Command)}}
	}
	return out
}

// environment returns the container's env list. It skips variables that the file lists without a
// value and that the shell does not set.
func environment(variables types.MappingWithEquals) []any {
	var out []any
	for _, name := range sortedKeys(variables) {
		if value := variables[name]; value != nil {
			out = append(out, object{"name": name, "value": literal(*value)})
		}
	}
	return out
}

// literal escapes text so that Kubernetes does not expand $(NAME) in it.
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

// seconds converts d to whole seconds, rounding up.
func seconds(d *types.Duration) int {
	return int((*d + 999_999_999) / 1_000_000_000)
}

// put sets o[key] unless value is empty.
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
