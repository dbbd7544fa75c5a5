package object

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/project/discovery"
)

// SamePolicies reports whether two versions of a namespace grant the same privileges. A nil
// namespace grants none.
func SamePolicies(a, b *corev1.Namespace) bool {
	first, second := namespaceAnnotations(a), namespaceAnnotations(b)
	for _, key := range slices.Concat(core.PoliciesIn(first), core.PoliciesIn(second)) {
		if first[key] != second[key] {
			return false
		}
	}
	return podsecurity.GrantsHostAccess(a) == podsecurity.GrantsHostAccess(b)
}

func namespaceAnnotations(ns *corev1.Namespace) map[string]string {
	if ns == nil {
		return nil
	}
	return ns.Annotations
}

// DefaultCapabilities returns the capabilities that a container has unless it drops them. They
// match Docker's defaults, and requesting them needs no permission.
func DefaultCapabilities() []string { return slices.Clone(defaultCapabilities) }

var defaultCapabilities = strings.Fields(`AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE NET_RAW
	SETFCAP SETGID SETPCAP SETUID SYS_CHROOT`)

// allowedCapabilities returns the capabilities that a namespace allows in addition to the defaults.
func allowedCapabilities(ns *corev1.Namespace) []string {
	if ns == nil || ns.Annotations[AnnotationCapabilities] == "" {
		return nil
	}
	out := strings.Split(ns.Annotations[AnnotationCapabilities], ",")
	for i := range out {
		out[i] = strings.TrimSpace(out[i])
	}
	return out
}

// A Privilege is a Pod setting that the Pod's namespace must allow.
type Privilege struct{ Policy, Value, Path string }

// AllowedBy reports whether a namespace allows the privilege. Allowing privileged containers also
// allows every capability. The Pod Security level privileged allows all host access.
func (p Privilege) AllowedBy(ns *corev1.Namespace) bool {
	if ns == nil {
		return false
	}
	if podsecurity.GrantsHostAccess(ns) && p.Policy != discovery.AnnotationGrant {
		return true
	}
	if p.Policy != AnnotationCapabilities {
		return ns.Annotations[p.Policy] == core.PolicyAllow
	}
	allowed := allowedCapabilities(ns)
	return ns.Annotations[AnnotationPrivileged] == core.PolicyAllow || slices.Contains(allowed, p.Value) || slices.Contains(allowed, "ALL")
}

// Description describes the privilege for use in messages.
func (p Privilege) Description() string {
	switch p.Policy {
	case AnnotationHostPath:
		return "hostPath volumes"
	case core.AnnotationNFS:
		return "nfs volumes"
	case discovery.AnnotationGrant:
		return "the discovery socket"
	case AnnotationCapabilities:
		return "the capability " + p.Value
	}
	return "privileged containers"
}

// AnnotationProject holds the names of the Compose files that a namespace was created from. Docker
// Compose uses the same key.
const AnnotationProject = "com.docker.compose.project.config_files"

// IsProject reports whether a namespace was created from a Compose file.
func IsProject(ns *corev1.Namespace) bool {
	_, ok := ns.Annotations[AnnotationProject]
	return ok
}

// PoliciesOf returns the sorted privileges that a namespace grants its Pods: the enabled
// core.Policies, and one entry per capability in the form that [CapabilitiesIn] parses.
func PoliciesOf(ns *corev1.Namespace) []string {
	var out []string
	for _, key := range core.Policies {
		if key != AnnotationCapabilities && (Privilege{Policy: key}).AllowedBy(ns) {
			out = append(out, key)
		}
	}
	for _, name := range allowedCapabilities(ns) {
		out = append(out, AnnotationCapabilities+"="+name)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// CapabilitiesIn returns the capabilities in a result of [PoliciesOf].
func CapabilitiesIn(policies []string) []string {
	var out []string
	for _, a := range policies {
		if name, ok := strings.CutPrefix(a, AnnotationCapabilities+"="); ok {
			out = append(out, name)
		}
	}
	return out
}

// PrivilegesOf returns the privileges that a Pod or Pod template requires, each with the path of
// the field that requires it.
func PrivilegesOf(obj Object) []Privilege {
	template, ok := PodTemplateOf(obj)
	if !ok {
		return nil
	}
	spec := template.Spec
	path := schema.Dotted(template.Path, "spec")
	var out []Privilege
	require := func(policy, value, path string) { out = append(out, Privilege{policy, value, path}) }
	for i := range spec.Volumes {
		if spec.Volumes[i].HostPath != nil {
			require(AnnotationHostPath, "", schema.Indexed(path+".volumes", i)+".hostPath")
		}
		if spec.Volumes[i].NFS != nil {
			require(core.AnnotationNFS, "", schema.Indexed(path+".volumes", i)+".nfs")
		}
	}
	if template.Meta.Annotations[discovery.AnnotationSocket] != "" {
		require(discovery.AnnotationGrant, "", schema.Keyed(schema.Dotted(template.Path, "metadata.annotations"), discovery.AnnotationSocket))
	}
	if spec.HostPID {
		require(AnnotationPrivileged, "", path+".hostPID")
	}
	if spec.HostIPC {
		require(AnnotationPrivileged, "", path+".hostIPC")
	}
	for _, set := range []struct {
		name string
		list []corev1.Container
	}{{".initContainers", spec.InitContainers}, {".containers", spec.Containers}, {".ephemeralContainers", podspec.EphemeralContainers(spec)}} {
		for i := range set.list {
			key := podspec.AnnotationSettings + set.list[i].Name
			if s, err := podspec.ParseSettings(template.Meta.Annotations[key]); err == nil && s.RaisesLimits() {
				require(AnnotationCapabilities, "SYS_RESOURCE", schema.Keyed(schema.Dotted(template.Path, "metadata.annotations"), key))
			}
			sc := set.list[i].SecurityContext
			if sc == nil {
				continue
			}
			scPath := schema.Indexed(path+set.name, i) + ".securityContext"
			if sc.Privileged != nil && *sc.Privileged {
				require(AnnotationPrivileged, "", scPath+".privileged")
				continue // privileged implies all capabilities
			}
			if sc.Capabilities == nil {
				continue
			}
			for j, c := range sc.Capabilities.Add {
				if !slices.Contains(defaultCapabilities, string(c)) {
					require(AnnotationCapabilities, string(c), schema.Indexed(scPath+".capabilities.add", j))
				}
			}
		}
	}
	return out
}
