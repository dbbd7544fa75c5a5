package containerspec

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// onComposeNetwork reports whether a Pod resolves names as a Docker container does.
func onComposeNetwork(pod *corev1.Pod) bool {
	return pod.Annotations[podspec.AnnotationNetworks] != "" && !pod.Spec.HostNetwork
}

// etcOwner returns the container whose network the other services of a Compose Pod have joined, or "" if
// there are none. As in Docker, they use its files in /etc, so that a VPN can redirect their lookups.
func etcOwner(pod *corev1.Pod) string {
	if !IsComposeService(pod) || len(pod.Spec.Containers)+len(pod.Spec.InitContainers) < 2 {
		return ""
	}
	return pod.Labels[release.LabelService]
}

// composeResolver returns the resolv.conf of a Pod on a Compose network. The node's DNS server
// identifies the Pod by its address, so the file needs no cluster search domains. The DNS server
// also forwards queries to the Pod's custom nameservers. If the Pod has search domains, they
// replace those of the node.
func composeResolver(pod *corev1.Pod, hostResolv func(hostNetwork bool) string) resolver {
	r := resolver{servers: []string{clusterResolver}, options: []string{"ndots:0"}}
	if hostResolv != nil {
		r.domains = parseResolv(hostResolv(false)).domains
	}
	if c := pod.Spec.DNSConfig; c != nil {
		if len(c.Searches) > 0 {
			r.domains = slices.DeleteFunc(slices.Clone(c.Searches), func(domain string) bool { return domain == "." })
		}
		for _, o := range c.Options {
			r.option(o)
		}
	}
	return r
}

// linkHosts returns the /etc/hosts lines for the Pod's links whose target is an IP address. Such
// links represent extra_hosts entries whose names are not valid in hostAliases.
func linkHosts(pod *corev1.Pod) string {
	var out strings.Builder
	links := podspec.Links(pod.Annotations)
	for _, name := range slices.Sorted(maps.Keys(links)) {
		if addr, err := netip.ParseAddr(links[name]); err == nil {
			out.WriteString(addr.String() + "\t" + name + "\n")
		}
	}
	return out.String()
}

// composeHostNames returns the Pod's names in /etc/hosts as Docker writes them: the full name, and
// then its first label. It returns "" if the Pod has neither a hostname annotation nor a domainname
// annotation.
func composeHostNames(pod *corev1.Pod) string {
	domain := pod.Annotations[podspec.AnnotationDomainname]
	if domain == "" && pod.Annotations[podspec.AnnotationHostname] == "" && replicaHostname(pod) == "" {
		return ""
	}
	full := podHostname(pod)
	if domain != "" {
		full += "." + domain
	}
	if first, _, dotted := strings.Cut(full, "."); dotted {
		return full + " " + first
	}
	return full
}

// replicaHostname returns the Pod's entry in podspec.AnnotationReplicaHostnames, or "".
func replicaHostname(pod *corev1.Pod) string {
	const maxHostname = 64

	list := pod.Annotations[podspec.AnnotationReplicaHostnames]
	if list == "" {
		return ""
	}
	options, _ := mountopts.Parse(pod.Annotations[mountopts.Annotation]) // the mounts report errors
	hasIndex := slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return options[v.Name].PerReplica })

	names := strings.Split(list, ",")
	index := mountopts.Replica(pod.Annotations)
	if !hasIndex || index >= len(names) || len(names[index]) > maxHostname || len(validation.IsDNS1123Subdomain(names[index])) > 0 {
		return ""
	}
	return names[index]
}
