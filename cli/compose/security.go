package compose

import (
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
)

// securityContext returns the security context of a service's container. Unsupported options are
// refused, because ignoring them could weaken isolation.
func (p *pod) securityContext(s types.ServiceConfig) *corev1.SecurityContext {
	out := corev1.SecurityContext{
		Privileged:             optional(s.Privileged),
		ReadOnlyRootFilesystem: optional(s.ReadOnly),
		Capabilities:           optional(corev1.Capabilities{Add: capabilityNames(s.CapAdd), Drop: capabilityNames(s.CapDrop)}),
	}
	p.user(s, &out)
	p.supplementalGroups(s)
	for i, option := range s.SecurityOpt {
		at := p.at(s, "security_opt", strconv.Itoa(i))
		switch strings.Replace(option, "=", ":", 1) {
		case "no-new-privileges", "no-new-privileges:true":
			out.AllowPrivilegeEscalation = new(false)
		case "seccomp:unconfined":
			out.SeccompProfile = &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeUnconfined}
		case "apparmor:unconfined": // the default profile denies nothing, and a new field would restart the service
		case "apparmor:skein-default":
			out.AppArmorProfile = &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeRuntimeDefault}
		case "no-new-privileges:false", "seccomp:builtin", "label:disable":
		case "systempaths:unconfined":
			if !s.Privileged {
				p.c.warn(at, "security_opt: %s is ignored: parts of /proc and /sys stay masked unless the service is privileged", option)
			}
		default:
			p.c.refuse(at, "", "security_opt: %s is not supported", option)
		}
	}
	p.checkNamespaces(s)
	for _, name := range sortedKeys(s.Ulimits) {
		limit := s.Ulimits[name]
		if limit.Single != 0 {
			limit = &types.UlimitsConfig{Soft: limit.Single, Hard: limit.Single}
		}
		p.annotations["skein.dev/ulimit."+name] = strconv.Itoa(limit.Soft) + ":" + strconv.Itoa(limit.Hard)
	}
	var sysctls []corev1.Sysctl
	for _, name := range sortedKeys(s.Sysctls) {
		sysctls = append(sysctls, corev1.Sysctl{Name: name, Value: s.Sysctls[name]})
	}
	if len(sysctls) > 0 {
		p.security.Sysctls = sysctls
	}
	return optional(out)
}

// user sets the user and group that a container runs as. The node looks up user and group names in
// the image.
func (p *pod) user(s types.ServiceConfig, out *corev1.SecurityContext) {
	user, group, _ := strings.Cut(s.User, ":")
	if !isNumericID(user) || !isNumericID(group) {
		p.annotations["skein.dev/user."+objectName(s.Name)] = s.User
		return
	}
	out.RunAsUser = numericID(user)
	out.RunAsGroup = numericID(group)
}

// numericID returns the ID for a name that isNumericID accepts, or nil for "".
func numericID(name string) *int64 {
	if name == "" {
		return nil
	}
	id, _ := strconv.ParseInt(name, 10, 64) // "root" yields 0
	return &id
}

// isNumericID reports whether a user or group can be resolved without reading the image.
func isNumericID(name string) bool {
	_, err := strconv.ParseUint(name, 10, 31)
	return err == nil || name == "" || name == "root"
}

// supplementalGroups adds the numeric groups of a service to the Pod. [pod.settings] handles group
// names.
func (p *pod) supplementalGroups(s types.ServiceConfig) {
	for _, name := range s.GroupAdd {
		id, err := strconv.ParseInt(name, 10, 64)
		if err != nil {
			continue
		}
		if !slices.Contains(p.security.SupplementalGroups, id) {
			p.security.SupplementalGroups = append(p.security.SupplementalGroups, id)
		}
	}
}

// checkNamespaces refuses settings that share a Linux namespace with a container outside the Pod.
func (p *pod) checkNamespaces(s types.ServiceConfig) {
	inSamePod := func(mode string) bool {
		target, ok := strings.CutPrefix(mode, types.ServicePrefix)
		return ok && slices.ContainsFunc(p.group, func(other types.ServiceConfig) bool { return other.Name == target })
	}
	if s.Pid != "" && s.Pid != "host" {
		p.c.refuse(p.at(s, "pid"), "", "pid: %s is not supported", s.Pid)
	}
	if !slices.Contains([]string{"", "host", "private", "shareable", "none"}, s.Ipc) && !inSamePod(s.Ipc) {
		p.c.refuse(p.at(s, "ipc"), "also set network_mode to that service, so that both services run in one Pod", "ipc: %s is not supported", s.Ipc)
	}
	switch mode := s.NetworkMode; {
	case mode == "", mode == "host", mode == "none", mode == "bridge", mode == "default", inSamePod(mode):
	default:
		p.c.refuse(p.at(s, "network_mode"), "define both services in one file and use network_mode: service:NAME", "network_mode: %s is not supported", mode)
	}
}

// capabilityNames converts capability names to the form that Kubernetes uses.
func capabilityNames(capabilities []string) []corev1.Capability {
	var out []corev1.Capability
	for _, name := range capabilities {
		out = append(out, corev1.Capability(strings.TrimPrefix(strings.ToUpper(name), "CAP_")))
	}
	return out
}
