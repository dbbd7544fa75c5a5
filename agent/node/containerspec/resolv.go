package containerspec

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container"
)

// Limits on resolv.conf. C library resolvers use only the first three nameservers. Kubernetes
// passes on at most 32 search domains and 2,048 bytes.
const (
	maxServers = 3
	maxDomains = 32
	maxSearch  = 2048
)

// resolver is the content of a resolv.conf(5) file.
type resolver struct{ servers, domains, options []string }

// clusterResolver is the address of the DNS server on every node.
const clusterResolver = "169.254.53.53"

// Resolv returns the resolv.conf of a Pod's containers, or "" to keep the file from the image. A
// Pod on the host network uses the host's resolver unless it requests cluster DNS.
func Resolv(pod *corev1.Pod, node NodeContext) string {
	return buildResolv(pod, node.Resolv, node.ClusterDNS)
}

// buildResolv implements [Resolv]. hostResolv reads the host's resolv.conf, and clusterDNS is true
// if the node serves cluster DNS.
func buildResolv(pod *corev1.Pod, hostResolv func(hostNetwork bool) string, clusterDNS bool) string {
	if clusterDNS && onComposeNetwork(pod) {
		return composeResolver(pod, hostResolv).String()
	}
	var r resolver
	policy := pod.Spec.DNSPolicy
	switch {
	case policy == corev1.DNSNone:
	case policy == corev1.DNSDefault, policy != corev1.DNSClusterFirstWithHostNet && pod.Spec.HostNetwork, !clusterDNS:
		if hostResolv != nil && (policy == corev1.DNSDefault || pod.Spec.HostNetwork) {
			r = parseResolv(hostResolv(pod.Spec.HostNetwork))
		}
	default:
		const domain = podspec.ClusterDomain
		r = resolver{
			servers: []string{clusterResolver}, options: []string{"ndots:5"},
			domains: []string{pod.Namespace + ".svc." + domain, "svc." + domain, domain},
		}
		if hostResolv != nil { // followed by the host's search domains
			r.domains = append(r.domains, parseResolv(hostResolv(false)).domains...)
		}
	}
	if c := pod.Spec.DNSConfig; c != nil {
		r.servers = append(r.servers, c.Nameservers...)
		r.domains = append(r.domains, c.Searches...)
		for _, o := range c.Options {
			r.option(o)
		}
	}
	return r.String()
}

// dockerResolver is the address of Docker's embedded DNS server. Proxy configurations often
// hard-code it.
const dockerResolver = "127.0.0.11"

// labelPartOf is set to the namespace's name on every object that is converted from a Compose file.
const labelPartOf = "app.kubernetes.io/part-of"

// resolverRedirect returns the redirect that makes cluster DNS also available at dockerResolver.
// Only Pods that were converted from a Compose file get the redirect.
func resolverRedirect(pod *corev1.Pod, clusterDNS bool) container.Redirect {
	if !clusterDNS || pod.Labels[labelPartOf] != pod.Namespace {
		return container.Redirect{}
	}
	return container.Redirect{From: netip.MustParseAddr(dockerResolver), To: netip.MustParseAddr(clusterResolver)}
}

// parseResolv parses a resolv.conf. The last search or domain line wins, and unknown lines are
// ignored.
func parseResolv(text string) resolver {
	var r resolver
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < 2 || strings.ContainsAny(fields[0][:1], "#;") {
			continue
		}
		switch fields[0] {
		case "nameserver":
			r.servers = append(r.servers, fields[1])
		case "search", "domain":
			r.domains = slices.Clone(fields[1:])
		case "options":
			r.options = append(r.options, fields[1:]...)
		}
	}
	return r
}

// option sets an option, replacing any earlier value.
func (r *resolver) option(o corev1.PodDNSConfigOption) {
	text := o.Name
	if o.Value != nil && *o.Value != "" {
		text += ":" + *o.Value
	}
	r.options = slices.DeleteFunc(r.options, func(existing string) bool {
		name, _, _ := strings.Cut(existing, ":")
		return name == o.Name
	})
	r.options = append(r.options, text)
}

// String formats the file, omitting duplicates and entries beyond the limits.
func (r resolver) String() string {
	var out strings.Builder
	servers, domains := dedup(r.servers), dedup(r.domains)
	for _, s := range servers[:min(len(servers), maxServers)] {
		out.WriteString("nameserver " + s + "\n")
	}
	search := ""
	for _, d := range domains[:min(len(domains), maxDomains)] {
		if len(search)+1+len(d) > maxSearch {
			break
		}
		search += " " + d
	}
	if search != "" {
		out.WriteString("search" + search + "\n")
	}
	if len(r.options) > 0 {
		out.WriteString("options " + strings.Join(r.options, " ") + "\n")
	}
	return out.String()
}

// Nameservers returns the nameservers of a resolv.conf.
func Nameservers(text string) []string { return parseResolv(text).servers }

// dedup returns list without duplicates, keeping the first occurrence of each.
func dedup(list []string) []string {
	var out []string
	for _, s := range list {
		if !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}

// OnlyLoopback reports whether a resolv.conf has nameservers and all of them are loopback
// addresses.
func OnlyLoopback(text string) bool {
	servers := parseResolv(text).servers
	return len(servers) > 0 && !slices.ContainsFunc(servers, func(s string) bool {
		addr, err := netip.ParseAddr(s)
		return err != nil || !addr.IsLoopback()
	})
}
