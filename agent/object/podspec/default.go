package podspec

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/schema"
)

// Default fills in what a person left out of the spec of a Pod. It is frozen, see
// [DefaultNewPod].
func Default(s *corev1.PodSpec) {
	if s.RestartPolicy == "" {
		s.RestartPolicy = corev1.RestartPolicyAlways
	}
	defaultVolumes(s)
	schema.SetDefault(&s.TerminationGracePeriodSeconds, corev1.DefaultTerminationGracePeriodSeconds)
	for i := range s.InitContainers {
		defaultContainer(&s.InitContainers[i])
	}
	for i := range s.Containers {
		defaultContainer(&s.Containers[i])
	}
	defaultHostPorts(s)
}

func defaultContainer(c *corev1.Container) {
	if c.ImagePullPolicy == "" {
		c.ImagePullPolicy = corev1.PullIfNotPresent
		if latest(c.Image) {
			c.ImagePullPolicy = corev1.PullAlways
		}
	}
	for i := range c.Ports {
		if c.Ports[i].Protocol == "" {
			c.Ports[i].Protocol = corev1.ProtocolTCP
		}
	}
	for i := range c.VolumeMounts {
		if at := &c.VolumeMounts[i].MountPath; *at != "" && (*at)[0] != '/' { // as the kubelet takes it
			*at = "/" + *at
		}
	}
	for i := range c.Env {
		if from := c.Env[i].ValueFrom; from != nil && from.FieldRef != nil && from.FieldRef.APIVersion == "" {
			from.FieldRef.APIVersion = "v1"
		}
	}
	for name, limit := range c.Resources.Limits { // a request that is not given is the limit
		if _, given := c.Resources.Requests[name]; !given {
			if c.Resources.Requests == nil {
				c.Resources.Requests = corev1.ResourceList{}
			}
			c.Resources.Requests[name] = limit.DeepCopy()
		}
	}
	if sc := c.SecurityContext; sc != nil && sc.Capabilities != nil {
		upper(sc.Capabilities.Add)
		upper(sc.Capabilities.Drop)
	}
	for _, p := range []*corev1.Probe{c.StartupProbe, c.ReadinessProbe, c.LivenessProbe} {
		if p != nil {
			defaultProbe(p)
		}
	}
	if l := c.Lifecycle; l != nil {
		for _, h := range []*corev1.LifecycleHandler{l.PostStart, l.PreStop} {
			if h != nil {
				defaultGet(h.HTTPGet)
			}
		}
	}
}

// upper writes capabilities as Kubernetes does: runtimes take them in any case, and as Linux writes them.
func upper(capabilities []corev1.Capability) {
	for i, c := range capabilities {
		capabilities[i] = corev1.Capability(strings.TrimPrefix(strings.ToUpper(string(c)), "CAP_"))
	}
}

func defaultProbe(p *corev1.Probe) {
	if p.TimeoutSeconds == 0 {
		p.TimeoutSeconds = 1
	}
	if p.PeriodSeconds == 0 {
		p.PeriodSeconds = 10
	}
	if p.SuccessThreshold == 0 {
		p.SuccessThreshold = 1
	}
	if p.FailureThreshold == 0 {
		p.FailureThreshold = 3
	}
	defaultGet(p.HTTPGet)
	if p.GRPC != nil {
		schema.SetDefault(&p.GRPC.Service, "")
	}
}

func defaultGet(get *corev1.HTTPGetAction) {
	if get == nil {
		return
	}
	if get.Path == "" {
		get.Path = "/"
	}
	if get.Scheme == "" {
		get.Scheme = corev1.URISchemeHTTP
	}
}

// newPodDefaults are the defaults that came after the first release.
var newPodDefaults []func(*corev1.PodSpec)

// DefaultNewPod fills in the defaults that came after the first release, in a Pod that is
// being made. A template never gets them: the name of a Revision is a hash of its template,
// so that one new default there would replace every Pod.
func DefaultNewPod(s *corev1.PodSpec) {
	for _, fill := range newPodDefaults {
		fill(s)
	}
}
