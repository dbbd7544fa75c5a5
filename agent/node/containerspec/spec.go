// Package containerspec computes what a Pod requires of its node: container specs, environment
// variables, volumes, name resolution, and the order in which containers start and stop. Package
// node acts on the results.
package containerspec

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/image"
)

// OOM score adjustments, as in Kubernetes: Guaranteed Pods are killed last and BestEffort Pods
// first.
const (
	oomGuaranteed = -997
	oomBestEffort = 1000
)

// ContainerSpec combines a container of a Pod with its image's configuration. The result is final:
// lower layers add nothing to it.
func ContainerSpec(pod *corev1.Pod, c *corev1.Container, img image.Config, node NodeContext) (container.Spec, error) {
	spec := container.Spec{
		Sandbox: Sandbox(pod, node),
		Cwd:     cmp.Or(c.WorkingDir, img.WorkingDir, "/"),
		User:    img.User,
		Labels:  map[string]string{},
		Volumes: img.Volumes,
		Stdin:   c.Stdin, StdinOnce: c.StdinOnce, TTY: c.TTY,
	}
	env, err := environment(pod, c, img, node)
	if err != nil {
		return spec, err
	}
	spec.Env = env.list()
	spec.Args = arguments(c, img, env)
	if len(spec.Args) == 0 {
		return spec, errors.New("no command specified in the container or its image")
	}
	spec.Resources = resources(pod, c, node.Machine.MemoryBytes)
	if err := applySettings(&spec, pod, c); err != nil {
		return spec, err
	}
	if podspec.EphemeralContainer(&pod.Spec, c.Name) != nil {
		applyEphemeral(&spec, pod)
	}
	spec.DockerEnv = IsComposeService(pod)
	spec.Sysctls = sysctls(pod)
	limits, err := podspec.Ulimits(pod.Annotations)
	if err != nil {
		return spec, err
	}
	for _, u := range limits {
		spec.Ulimits = append(spec.Ulimits, container.Ulimit(u))
	}
	if o := VolumeOwner(pod); o.Group > 0 {
		spec.Groups = append(spec.Groups, uint32(o.Group))
	}
	if err := checkSELinux(pod, c, &node); err != nil {
		return spec, err
	}
	if err := applySecurity(&spec, pod, c); err != nil {
		return spec, err
	}
	return spec, nil
}

func Sandbox(pod *corev1.Pod, node NodeContext) container.Sandbox {
	host := node.hostname(pod)
	s := container.Sandbox{
		Pod: string(pod.UID), Namespace: pod.Namespace, Name: pod.Name,
		Hostname: host, Names: hostsNames(pod), HostNetwork: pod.Spec.HostNetwork, Hosts: extraHosts(pod), Users: podspec.UsesUserNamespace(&pod.Spec), Resolv: Resolv(pod, node),
		SharePIDs: isTrue(pod.Spec.ShareProcessNamespace), HostPIDs: pod.Spec.HostPID, HostIPC: pod.Spec.HostIPC,
		CPUShares: podspec.Requests(&pod.Spec).CPU, Domainname: pod.Annotations[podspec.AnnotationDomainname], EtcOwner: etcOwner(pod),
	}
	if addr, err := netip.ParseAddr(node.PodIP); err == nil && !pod.Spec.HostNetwork {
		s.Address = addr
		s.MTU = node.MTU
		s.Resolver = resolverRedirect(pod, node.ClusterDNS && node.sources().IsProject(pod.Namespace))
	}
	if s.Resolver.To.IsValid() { // scripts for Docker find the host with "ip route"
		s.GatewayTo, _ = netip.ParseAddr(node.HostIP) // zero if the node has no address
	}
	return s
}

// hostname returns the hostname that a Pod's processes see. A Pod on the host network sees the
// host's name.
func (p NodeContext) hostname(pod *corev1.Pod) string {
	if pod.Spec.HostNetwork && p.Hostname != "" && pod.Annotations[podspec.AnnotationHostname] == "" {
		return p.Hostname
	}
	return podHostname(pod)
}

func podHostname(pod *corev1.Pod) string {
	if name := replicaHostname(pod); name != "" {
		return name
	}
	if name := pod.Annotations[podspec.AnnotationHostname]; name != "" {
		return name
	}
	if fqdn := podspec.FQDN(pod); fqdn != "" && isTrue(pod.Spec.SetHostnameAsFQDN) {
		return fqdn // its length was validated when the Pod was accepted
	}
	return shortHostname(pod)
}

// hostsNames returns the names that /etc/hosts lists for the Pod's own address. As in Kubernetes, a
// Pod with a subdomain is listed under its FQDN and its short hostname.
func hostsNames(pod *corev1.Pod) string {
	if names := composeHostNames(pod); names != "" {
		return names
	}
	if fqdn := podspec.FQDN(pod); fqdn != "" && !pod.Spec.HostNetwork {
		return fqdn + " " + shortHostname(pod)
	}
	return ""
}

func shortHostname(pod *corev1.Pod) string {
	host := cmp.Or(pod.Spec.Hostname, pod.Name)
	if len(host) > 63 {
		host = strings.TrimRight(host[:63], "-.")
	}
	return host
}

// arguments returns the command line, as in Kubernetes: command replaces the image's entrypoint and
// arguments, while args replaces only the arguments.
func arguments(c *corev1.Container, img image.Config, env Variables) []string {
	var args []string
	switch {
	case len(c.Command) > 0:
		args = append(env.expandAll(c.Command), env.expandAll(c.Args)...)
	case len(c.Args) > 0:
		args = append(slices.Clone(img.Entrypoint), env.expandAll(c.Args)...)
	default:
		args = append(slices.Clone(img.Entrypoint), img.Cmd...)
	}
	return args
}

// StopSignal returns the signal that stops a container, or "" for SIGTERM.
func StopSignal(c *corev1.Container, img image.Config) string {
	if c.Lifecycle != nil && c.Lifecycle.StopSignal != nil {
		return string(*c.Lifecycle.StopSignal)
	}
	return img.StopSignal
}

// Variables is a container's ordered environment. The last value of a name wins.
type Variables struct {
	names     []string
	values    map[string]string
	inherited map[string]bool // not set by the Pod, so $(NAME) does not expand to them
}

// setInherited sets a variable that does not come from the Pod.
func (v *Variables) setInherited(name, value string) {
	v.set(name, value)
	v.inherited[name] = true
}

func (v *Variables) set(name, value string) {
	if _, ok := v.values[name]; !ok {
		v.names = append(v.names, name)
	}
	v.values[name] = value
	delete(v.inherited, name)
}

func (v *Variables) list() []string {
	out := make([]string, 0, len(v.names))
	for _, name := range v.names {
		out = append(out, name+"="+v.values[name])
	}
	return out
}

// field returns the value of a downward API field. Unknown paths are rejected when the Pod is
// accepted.
func field(pod *corev1.Pod, path string, node NodeContext) string {
	switch path {
	case "metadata.name":
		return pod.Name
	case "metadata.namespace":
		return pod.Namespace
	case "metadata.uid":
		return string(pod.UID)
	case "spec.nodeName":
		return pod.Spec.NodeName
	case "spec.serviceAccountName":
		return core.AccountOf(&pod.Spec)
	case "status.hostIP", "status.hostIPs":
		return node.HostIP
	case "status.podIP", "status.podIPs":
		if pod.Spec.HostNetwork {
			return node.HostIP
		}
		return cmp.Or(node.PodIP, pod.Status.PodIP)
	}
	if key, ok := subscript(path, "metadata.labels"); ok {
		return pod.Labels[key]
	}
	if key, ok := subscript(path, "metadata.annotations"); ok {
		return pod.Annotations[key]
	}
	return ""
}

// subscript extracts key from a path of the form prefix['key'].
func subscript(path, prefix string) (string, bool) {
	rest, ok := strings.CutPrefix(path, prefix+"['")
	if !ok {
		return "", false
	}
	return strings.CutSuffix(rest, "']")
}

// expand replaces $(NAME) with the variable's value and $$ with $. References to unknown variables
// are left unchanged.
func (v *Variables) expand(s string) string {
	var out strings.Builder
	for {
		i := strings.IndexByte(s, '$')
		if i < 0 || i == len(s)-1 {
			out.WriteString(s)
			return out.String()
		}
		out.WriteString(s[:i])
		rest := s[i+1:]
		switch rest[0] {
		case '$':
			out.WriteByte('$')
			s = rest[1:]
		case '(':
			end := strings.IndexByte(rest, ')')
			if end < 0 {
				out.WriteString("$" + rest)
				return out.String()
			}
			if value, ok := v.values[rest[1:end]]; ok && !v.inherited[rest[1:end]] {
				out.WriteString(value)
			} else {
				out.WriteString("$" + rest[:end+1])
			}
			s = rest[end+1:]
		default:
			out.WriteByte('$')
			s = rest
		}
	}
}

func (v *Variables) expandAll(list []string) []string {
	out := make([]string, len(list))
	for i, s := range list {
		out[i] = v.expand(s)
	}
	return out
}

// sysctls returns the sysctls that a Pod requests.
func sysctls(pod *corev1.Pod) map[string]string {
	if pod.Spec.SecurityContext == nil || len(pod.Spec.SecurityContext.Sysctls) == 0 {
		return nil
	}
	out := map[string]string{}
	for _, s := range pod.Spec.SecurityContext.Sysctls {
		out[strings.ReplaceAll(s.Name, "/", ".")] = s.Value
	}
	return out
}

// extraHosts returns the additional /etc/hosts lines that a Pod requests.
func extraHosts(pod *corev1.Pod) string {
	var out strings.Builder
	for _, a := range pod.Spec.HostAliases {
		out.WriteString(a.IP + "\t" + strings.Join(a.Hostnames, "\t") + "\n")
	}
	return out.String() + linkHosts(pod)
}

// oomBurstable returns the OOM score adjustment of a container in a Burstable Pod. It uses
// Kubernetes' formula: the larger the share of the node's memory that a container requests, the
// later the container is killed.
func oomBurstable(request, memory int64) int {
	if memory <= 0 {
		return 500
	}
	return int(min(max(1000-1000*request/memory, 1000+oomGuaranteed), oomBestEffort-1))
}

func resources(pod *corev1.Pod, c *corev1.Container, memory int64) container.Resources {
	r := container.Resources{PIDs: defaultPIDs}
	r.Resize(Allocation(c))
	switch {
	case QOSClass(pod) == corev1.PodQOSGuaranteed:
		r.OOMScoreAdj = oomGuaranteed
	case QOSClass(pod) == corev1.PodQOSBestEffort:
		r.OOMScoreAdj = oomBestEffort
	default:
		r.OOMScoreAdj = oomBurstable(r.MemoryRequest, memory)
		if podspec.IsSidecar(c) { // as in Kubernetes, a sidecar is killed after the containers it serves
			for i := range pod.Spec.Containers {
				r.OOMScoreAdj = min(r.OOMScoreAdj, oomBurstable(pod.Spec.Containers[i].Resources.Requests.Memory().Value(), memory))
			}
		}
	}
	return r
}

const defaultPIDs = podspec.DefaultPIDs

func applySecurity(spec *container.Spec, pod *corev1.Pod, c *corev1.Container) error {
	sc := effectiveSecurityContext(pod.Spec.SecurityContext, c.SecurityContext)

	// In Docker, "user: UID:GID" drops the groups that the image gives to that user. Kubernetes keeps them.
	keepsImageGroups := !release.IsService(pod.Namespace, &pod.ObjectMeta)
	if user := podspec.UserOf(pod.Annotations, c.Name); user != "" {
		spec.User = user
	} else if sc.RunAsUser != nil {
		spec.User = strconv.FormatInt(*sc.RunAsUser, 10)
		if sc.RunAsGroup != nil {
			spec.User += ":" + strconv.FormatInt(*sc.RunAsGroup, 10)
			spec.UserGroups = keepsImageGroups
		}
	} else if sc.RunAsGroup != nil {
		user, _, _ := strings.Cut(cmp.Or(spec.User, "0"), ":")
		spec.User = user + ":" + strconv.FormatInt(*sc.RunAsGroup, 10)
		spec.UserGroups = keepsImageGroups
	}
	if sc.RunAsNonRoot != nil && *sc.RunAsNonRoot {
		user, _, _ := strings.Cut(spec.User, ":")
		uid, err := strconv.ParseUint(user, 10, 32)
		if user == "" || user == "root" || err == nil && uid == 0 {
			return errors.New("securityContext.runAsNonRoot is set, but the container would run as root")
		}
		if err != nil {
			return fmt.Errorf("securityContext.runAsNonRoot is set, but the image has the non-numeric user %q, which may "+
				"be root: set runAsUser", user)
		}
	}
	if p := pod.Spec.SecurityContext; p != nil {
		for _, g := range p.SupplementalGroups {
			spec.Groups = append(spec.Groups, uint32(g))
		}
	}
	spec.Security.Privileged = isTrue(sc.Privileged)
	spec.Security.ReadOnlyRoot = isTrue(sc.ReadOnlyRootFilesystem)
	spec.Security.AllowPrivilegeEscalation = sc.AllowPrivilegeEscalation == nil || *sc.AllowPrivilegeEscalation // the Kubernetes default, so that sudo works
	if sc.Capabilities != nil {
		for _, name := range sc.Capabilities.Add {
			spec.Security.AddCapabilities = append(spec.Security.AddCapabilities, string(name))
		}
		for _, name := range sc.Capabilities.Drop {
			spec.Security.DropCapabilities = append(spec.Security.DropCapabilities, string(name))
		}
	}
	if p := sc.SeccompProfile; p != nil {
		spec.Security.Unconfined = p.Type == corev1.SeccompProfileTypeUnconfined
		if p.Type == corev1.SeccompProfileTypeLocalhost && p.LocalhostProfile != nil {
			spec.Security.SeccompProfile = *p.LocalhostProfile
		}
	}
	spec.Security.AppArmor = appArmor(sc.AppArmorProfile)
	return nil
}

func appArmor(p *corev1.AppArmorProfile) container.AppArmor {
	switch {
	case p == nil:
	case p.Type == corev1.AppArmorProfileTypeUnconfined:
		return container.AppArmor{Unconfined: true}
	case p.Type == corev1.AppArmorProfileTypeRuntimeDefault:
		return container.AppArmor{Profile: container.DefaultAppArmorProfile}
	case p.Type == corev1.AppArmorProfileTypeLocalhost && p.LocalhostProfile != nil:
		return container.AppArmor{Profile: *p.LocalhostProfile}
	}
	return container.AppArmor{}
}

// effectiveSecurityContext returns the container's security context, with unset fields taken from
// the Pod's.
func effectiveSecurityContext(pod *corev1.PodSecurityContext, c *corev1.SecurityContext) corev1.SecurityContext {
	var out corev1.SecurityContext
	if c != nil {
		out = *c
	}
	if pod == nil {
		return out
	}
	if out.RunAsUser == nil {
		out.RunAsUser = pod.RunAsUser
	}
	if out.RunAsGroup == nil {
		out.RunAsGroup = pod.RunAsGroup
	}
	if out.RunAsNonRoot == nil {
		out.RunAsNonRoot = pod.RunAsNonRoot
	}
	if out.SELinuxOptions == nil {
		out.SELinuxOptions = pod.SELinuxOptions
	}
	if out.SeccompProfile == nil {
		out.SeccompProfile = pod.SeccompProfile
	}
	if out.AppArmorProfile == nil {
		out.AppArmorProfile = pod.AppArmorProfile
	}
	return out
}

func isTrue(b *bool) bool { return b != nil && *b }
