package compose

import (
	"cmp"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
)

// pod accumulates the settings of the services that share one Pod.
type pod struct {
	c              *converter
	app            string
	group          []types.ServiceConfig
	containers     []corev1.Container
	initContainers []corev1.Container // containers that the others wait for, including sidecars
	volumes        map[string]corev1.VolumeSource
	labels         map[string]string
	annotations    map[string]string
	selector       map[string]string // node selector
	security       corev1.PodSecurityContext
	published      []corev1.ServicePort // ports published on every node
	ephemeral      []corev1.ServicePort // ports published on a node port that the cluster chooses
	hostPorts      bool                 // uses host ports, so old and new Pods cannot overlap
	exclusive      bool                 // writes to a host path or has a volume with one writer, so they cannot either
	nodePaths      bool                 // mounts host paths without selecting a node
	choosesNodes   bool                 // has a constraint on the names or labels of nodes
	needsOrigin    bool                 // runs only on the node from which its project has moved

	ipv6     []binding       // the ports on which Docker would listen over IPv6
	overIPv4 map[string]bool // the names of those in published on which it would listen over IPv4

	placed map[string]string // see inplace.Mounts

	protections []*protection // of the named volumes that the project creates
	claimWrites []volumeMount // the writable mounts of claims
}

// spec returns the Pod spec. Pod-wide settings come from the first service.
func (p *pod) spec() corev1.PodSpec {
	spec := corev1.PodSpec{
		Containers:         p.containers,
		InitContainers:     p.initContainers,
		EnableServiceLinks: new(false),
		SecurityContext:    optional(p.security),
	}
	for _, name := range sortedKeys(p.volumes) {
		spec.Volumes = append(spec.Volumes, corev1.Volume{Name: name, VolumeSource: p.volumes[name]})
	}

	p.placement(&spec)
	p.network(&spec)
	if len(p.selector) > 0 { // a node that converter.pin adds later must not reach an empty Build.selector
		spec.NodeSelector = p.selector
	}

	var grace types.Duration
	for _, s := range p.group {
		p.checkDeploy(s)
		grace = max(grace, *cmp.Or(s.StopGracePeriod, new(defaultStopGrace)))
		spec.HostPID = spec.HostPID || s.Pid == "host"
		spec.HostIPC = spec.HostIPC || s.Ipc == "host"
		if s.Init != nil && *s.Init && s.Pid != "host" {
			spec.ShareProcessNamespace = new(true)
		}
	}
	spec.TerminationGracePeriodSeconds = new(seconds(time.Duration(grace)))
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

	container := corev1.Container{Name: objectName(s.Name), Image: s.Image, WorkingDir: s.WorkingDir, TTY: s.Tty, Stdin: s.StdinOpen}
	p.command(s, &container)
	container.Env = p.environment(s)
	container.Ports = p.ports(s)
	container.VolumeMounts = p.mounts(s)
	p.propagate(s, container.VolumeMounts)
	container.ReadinessProbe = p.probe(s)
	container.Resources = p.resources(s)
	container.SecurityContext = p.securityContext(s)
	container.Lifecycle = p.lifecycle(s)
	p.pinImage(s, &container)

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
func (p *pod) volume(name string, source corev1.VolumeSource) string {
	for i := 2; ; i++ {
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
	return len(p.initContainers) > 0 || slices.ContainsFunc(p.containers, func(c corev1.Container) bool { return c.ReadinessProbe != nil })
}

// lifecycle returns the container's stop signal and its post-start and pre-stop hooks.
func (p *pod) lifecycle(s types.ServiceConfig) *corev1.Lifecycle {
	return optional(corev1.Lifecycle{
		StopSignal: optional(corev1.Signal(s.StopSignal)),
		PostStart:  p.hook(s, "post_start", s.PostStart),
		PreStop:    p.hook(s, "pre_stop", s.PreStop),
	})
}

// hook returns the handler for the hooks under a key of a service, or nil.
func (p *pod) hook(s types.ServiceConfig, key string, hooks []types.ServiceHook) *corev1.LifecycleHandler {
	if len(hooks) == 0 {
		return nil
	}
	if len(hooks) > 1 {
		p.c.refuse(p.at(s, key), "combine them into one shell command", "%s: multiple commands are not supported", key)
		return nil
	}
	return &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: hooks[0].Command}}
}

// environment returns the container's env list. It skips variables that the file lists without a
// value and that the shell does not set.
func environment(variables types.MappingWithEquals) []corev1.EnvVar {
	var out []corev1.EnvVar
	for _, name := range sortedKeys(variables) {
		if value := variables[name]; value != nil {
			out = append(out, corev1.EnvVar{Name: name, Value: literal(*value)})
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

func literals(words []string) []string {
	var out []string
	for _, word := range words {
		out = append(out, literal(word))
	}
	return out
}

// seconds converts d to whole seconds, rounding up.
func seconds(d time.Duration) int64 {
	return int64((d + time.Second - 1) / time.Second)
}
