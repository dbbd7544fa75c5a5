package compose

import (
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// securityOf is what a container may do. What cannot be kept of it is refused, as it keeps
// something closed.
func (p *pod) securityOf(s types.ServiceConfig) object {
	out := object{}
	p.user(s, out)
	p.moreGroups(s)
	put(out, "privileged", s.Privileged)
	put(out, "readOnlyRootFilesystem", s.ReadOnly)
	capabilities := object{}
	put(capabilities, "add", names(s.CapAdd))
	put(capabilities, "drop", names(s.CapDrop))
	put(out, "capabilities", capabilities)
	for i, option := range s.SecurityOpt {
		at := p.at(s, "security_opt", strconv.Itoa(i))
		switch strings.Replace(option, "=", ":", 1) {
		case "no-new-privileges", "no-new-privileges:true":
			out["allowPrivilegeEscalation"] = false
		case "seccomp:unconfined":
			out["seccompProfile"] = object{"type": "Unconfined"}
		case "no-new-privileges:false", "seccomp:builtin", "apparmor:unconfined", "label:disable":
		case "systempaths:unconfined":
			if !s.Privileged {
				p.c.warn(at, "security_opt: %s is ignored: parts of /proc and /sys stay masked unless the service is privileged", option)
			}
		default:
			p.c.refuse(at, "", "security_opt: %s is not supported", option)
		}
	}
	p.namespaces(s)
	for _, name := range sortedKeys(s.Ulimits) {
		limit := s.Ulimits[name]
		if limit.Single != 0 {
			limit = &types.UlimitsConfig{Soft: limit.Single, Hard: limit.Single}
		}
		p.annotations["skein.dev/ulimit."+name] = strconv.Itoa(limit.Soft) + ":" + strconv.Itoa(limit.Hard)
	}
	var sysctls []any
	for _, name := range sortedKeys(s.Sysctls) {
		sysctls = append(sysctls, object{"name": name, "value": s.Sysctls[name]})
	}
	put(p.security, "sysctls", sysctls)
	return out
}

// user sets whose a container's processes are. The node finds names in the image.
func (p *pod) user(s types.ServiceConfig, out object) {
	user, group, _ := strings.Cut(s.User, ":")
	if !isNumber(user) || !isNumber(group) {
		p.annotations["skein.dev/user."+objectName(s.Name)] = s.User
		return
	}
	for _, one := range []struct{ name, key string }{{user, "runAsUser"}, {group, "runAsGroup"}} {
		if one.name == "" {
			continue
		}
		out[one.key], _ = strconv.Atoi(one.name) // root is 0
	}
}

// isNumber tells what needs no look into the image.
func isNumber(account string) bool {
	_, err := strconv.ParseUint(account, 10, 31)
	return err == nil || account == "" || account == "root"
}

// moreGroups adds the numeric groups of a service to the Pod. Names are left to [pod.settings].
func (p *pod) moreGroups(s types.ServiceConfig) {
	for _, name := range s.GroupAdd {
		id, err := strconv.Atoi(name)
		if err != nil {
			continue
		}
		if !slices.Contains(p.groups, any(id)) {
			p.groups = append(p.groups, id)
		}
	}
}

// namespaces refuses those that are shared with a container elsewhere.
func (p *pod) namespaces(s types.ServiceConfig) {
	together := func(mode string) bool {
		of, ok := strings.CutPrefix(mode, types.ServicePrefix)
		return ok && slices.ContainsFunc(p.group, func(other types.ServiceConfig) bool { return other.Name == of })
	}
	if s.Pid != "" && s.Pid != "host" {
		p.c.refuse(p.at(s, "pid"), "", "pid: %s is not supported", s.Pid)
	}
	if !slices.Contains([]string{"", "host", "private", "shareable", "none"}, s.Ipc) && !together(s.Ipc) {
		p.c.refuse(p.at(s, "ipc"), "give it the network of that service, too: then they share one Pod", "ipc: %s is not supported", s.Ipc)
	}
	switch mode := s.NetworkMode; {
	case mode == "", mode == "host", mode == "none", mode == "bridge", mode == "default", together(mode):
	default:
		p.c.refuse(p.at(s, "network_mode"), "put both into one file, and write network_mode: service:NAME", "network_mode: %s is not supported", mode)
	}
}

// names are those of capabilities, as Kubernetes writes them.
func names(capabilities []string) []any {
	var out []any
	for _, name := range capabilities {
		out = append(out, strings.TrimPrefix(strings.ToUpper(name), "CAP_"))
	}
	return out
}
