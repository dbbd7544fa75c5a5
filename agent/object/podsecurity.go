package object

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// SamePolicies tells whether two versions of an object allow the same, nil being
// one that allows nothing. Only namespaces allow anything.
func SamePolicies(a, b Object) bool {
	for _, key := range core.Policies {
		if policyOf(a, key) != policyOf(b, key) {
			return false
		}
	}
	return true
}

func policyOf(obj Object, key string) string {
	if ns, ok := obj.(*corev1.Namespace); ok && ns != nil {
		return ns.Annotations[key]
	}
	return ""
}

// DefaultCapabilities are those that a container has unless it drops them, as
// Docker has it. To ask for them takes nobody's word.
func DefaultCapabilities() []string { return slices.Clone(defaultCapabilities) }

var defaultCapabilities = strings.Fields(`AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE NET_RAW
	SETFCAP SETGID SETPCAP SETUID SYS_CHROOT`)

// capabilitiesOf are those that a namespace allows beyond the default.
func capabilitiesOf(ns *corev1.Namespace) []string {
	if ns == nil || ns.Annotations[AnnotationCapabilities] == "" {
		return nil
	}
	out := strings.Split(ns.Annotations[AnnotationCapabilities], ",")
	for i := range out {
		out[i] = strings.TrimSpace(out[i])
	}
	return out
}

// A Privilege is a field of a Pod that its namespace has to allow.
type Privilege struct{ Policy, Value, Path string }

// AllowedBy tells whether a namespace allows the privilege. One that allows
// privileged containers allows any capability.
func (w Privilege) AllowedBy(ns *corev1.Namespace) bool {
	if ns == nil {
		return false
	}
	if w.Policy != AnnotationCapabilities {
		return ns.Annotations[w.Policy] == core.PolicyAllow
	}
	have := capabilitiesOf(ns)
	return ns.Annotations[AnnotationPrivileged] == core.PolicyAllow || slices.Contains(have, w.Value) || slices.Contains(have, "ALL")
}

// Words says what the privilege is.
func (w Privilege) Words() string {
	switch w.Policy {
	case AnnotationHostPath:
		return "hostPath volumes"
	case core.AnnotationNFS:
		return "nfs volumes"
	case AnnotationCapabilities:
		return "the capability " + w.Value
	}
	return "privileged containers"
}

// annotationProject is on the namespace of a Compose file, and names that, as Compose does itself.
const annotationProject = "com.docker.compose.project.config_files"

// IsProject tells whether a namespace was made of a Compose file.
func IsProject(ns *corev1.Namespace) bool {
	_, ok := ns.Annotations[annotationProject]
	return ok
}

// PoliciesOf lists what a namespace allows its Pods, sorted: core.Policies, and each
// capability as [CapabilitiesIn] reads it.
func PoliciesOf(ns *corev1.Namespace) []string {
	var out []string
	for _, key := range core.Policies {
		if ns != nil && ns.Annotations[key] == core.PolicyAllow {
			out = append(out, key)
		}
	}
	for _, name := range capabilitiesOf(ns) {
		out = append(out, AnnotationCapabilities+"="+name)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// CapabilitiesIn picks the capabilities out of what [PoliciesOf] lists.
func CapabilitiesIn(allows []string) []string {
	var out []string
	for _, a := range allows {
		if name, ok := strings.CutPrefix(a, AnnotationCapabilities+"="); ok {
			out = append(out, name)
		}
	}
	return out
}

// PrivilegesOf lists what a Pod, or the template of a Deployment, needs its namespace to
// allow, with the field that does.
func PrivilegesOf(obj Object) []Privilege {
	template, makes := PodTemplateOf(obj)
	if !makes {
		return nil
	}
	spec, path := template.Spec, schema.Dotted(template.Path, "spec")
	var out []Privilege
	want := func(policy, value, path string) { out = append(out, Privilege{policy, value, path}) }
	for i := range spec.Volumes {
		if spec.Volumes[i].HostPath != nil {
			want(AnnotationHostPath, "", schema.Indexed(path+".volumes", i)+".hostPath")
		}
		if spec.Volumes[i].NFS != nil {
			want(core.AnnotationNFS, "", schema.Indexed(path+".volumes", i)+".nfs")
		}
	}
	if spec.HostPID {
		want(AnnotationPrivileged, "", path+".hostPID")
	}
	if spec.HostIPC {
		want(AnnotationPrivileged, "", path+".hostIPC")
	}
	for _, set := range []struct {
		name string
		list []corev1.Container
	}{{".initContainers", spec.InitContainers}, {".containers", spec.Containers}} {
		for i := range set.list {
			key := podspec.AnnotationSettings + set.list[i].Name
			if s, err := podspec.ParseSettings(template.Meta.Annotations[key]); err == nil && s.RaisesLimits() {
				want(AnnotationCapabilities, "SYS_RESOURCE", schema.Keyed(schema.Dotted(template.Path, "metadata.annotations"), key))
			}
			sc := set.list[i].SecurityContext
			if sc == nil {
				continue
			}
			at := schema.Indexed(path+set.name, i) + ".securityContext"
			if sc.Privileged != nil && *sc.Privileged {
				want(AnnotationPrivileged, "", at+".privileged")
				continue // it has them all
			}
			if sc.Capabilities == nil {
				continue
			}
			for j, c := range sc.Capabilities.Add {
				if !slices.Contains(defaultCapabilities, string(c)) {
					want(AnnotationCapabilities, string(c), schema.Indexed(at+".capabilities.add", j))
				}
			}
		}
	}
	return out
}
