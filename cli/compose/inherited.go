package compose

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

const (
	replicaHostnamesAnnotation = "compose.skein.dev/replica-hostnames"
	noNewPrivileges            = "no-new-privileges"
)

// inherited returns the settings that a service had in Docker without a key in the file.
func (c *converter) inherited(s types.ServiceConfig) composenet.Inherited {
	if c.net == nil {
		return composenet.Inherited{}
	}
	return c.net.Spec.Inherited[objectName(s.Name)]
}

// inherit adds the inherited settings to the services, as if the file had them. It must follow converter.scale.
func (c *converter) inherit() {
	for name, s := range c.project.Services {
		from := c.inherited(s)
		if s.Hostname == "" && len(from.Hostnames) > 0 && hasOwnHostname(s) && !c.hasReplicas(s) {
			s.Hostname = from.Hostnames[0]
		}
		s.ShmSize = cmp.Or(s.ShmSize, types.UnitBytes(from.ShmBytes))
		if from.NoNewPrivileges && !SetsNoNewPrivileges(s.SecurityOpt) {
			s.SecurityOpt = append(s.SecurityOpt, noNewPrivileges)
		}
		if from.Init && s.Init == nil {
			s.Init = new(true)
		}
		s.Logging = inheritLogging(s.Logging, from)
		inheritDNS(&s, from)

		for resource, limit := range from.Ulimits {
			if s.Ulimits == nil {
				s.Ulimits = map[string]*types.UlimitsConfig{}
			}
			s.Ulimits[resource] = cmp.Or(s.Ulimits[resource], &types.UlimitsConfig{Soft: int(limit.Soft), Hard: int(limit.Hard)})
		}
		c.project.Services[name] = s
	}
}

// SetsNoNewPrivileges reports whether the entries of security_opt turn no-new-privileges on or off.
func SetsNoNewPrivileges(options []string) bool {
	return slices.ContainsFunc(options, func(option string) bool { return strings.HasPrefix(option, noNewPrivileges) })
}

// hasOwnHostname reports whether Docker names the host of a service after its container.
func hasOwnHostname(s types.ServiceConfig) bool {
	return s.NetworkMode != "host" && !strings.Contains(s.NetworkMode, ":")
}

func inheritDNS(s *types.ServiceConfig, from composenet.Inherited) {
	if strings.Contains(s.NetworkMode, ":") { // it has the settings of another container
		return
	}
	if len(s.DNS) == 0 {
		s.DNS = from.DNS
	}
	if len(s.DNSSearch) == 0 {
		s.DNSSearch = from.DNSSearch
	}
	if len(s.DNSOpts) == 0 {
		s.DNSOpts = from.DNSOptions
	}
}

func inheritLogging(own *types.LoggingConfig, from composenet.Inherited) *types.LoggingConfig {
	out := *cmp.Or(own, &types.LoggingConfig{})
	out.Driver = cmp.Or(out.Driver, from.LogDriver)
	if from.LogDriver == "" || out.Driver != from.LogDriver {
		return own
	}

	if from.LogTag != "" {
		options := types.Options{"tag": from.LogTag}
		maps.Copy(options, out.Options)
		out.Options = options
	}
	return &out
}

// inheritedHostnames returns the settings of a preview's source that its copied data may depend on.
func inheritedHostnames(source map[string]composenet.Inherited) (out map[string]composenet.Inherited) {
	for service, from := range source {
		if len(from.Hostnames) == 0 {
			continue
		}
		if out == nil {
			out = map[string]composenet.Inherited{}
		}
		out[service] = composenet.Inherited{Hostnames: from.Hostnames}
	}
	return out
}

// nameReplicas gives the replicas of a service the host names that they had in Docker, if each has its own
// volumes. It must follow the conversion of the mounts.
func (p *pod) nameReplicas(s types.ServiceConfig) {
	options, _ := mountopts.Parse(p.annotations[mountopts.Annotation]) // the converter has written it
	hasOwnVolumes := slices.ContainsFunc(slices.Collect(maps.Values(options)), func(o mountopts.Options) bool { return o.PerReplica })
	if s.Hostname == "" && hasOwnHostname(s) && hasOwnVolumes {
		put(p.annotations, replicaHostnamesAnnotation, strings.Join(p.c.inherited(s).Hostnames, ","))
	}
}

// Hostnames returns the host names that a Pod template gives to the replicas, by their index. It omits those
// that have the names of their Pods.
func Hostnames(template *corev1.PodTemplateSpec) []string {
	if list := template.Annotations[replicaHostnamesAnnotation]; list != "" {
		return strings.Split(list, ",")
	}
	if name := cmp.Or(template.Annotations[hostnameAnnotation], template.Spec.Hostname); name != "" {
		return []string{name}
	}
	return nil
}

// isFromEarlierRelease reports whether the project or the cluster may run as version 0.7.0 has set it up. The
// keys that this version ignored stay ignored then, because an apply of an unchanged file restarts nothing.
func (c *converter) isFromEarlierRelease() bool {
	hasNoRecord := c.claims.connected && c.net == nil
	return hasNoRecord || c.predatesIsolation()
}
