package compose

import (
	"cmp"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
)

// Annotations that give a service the DNS names that it would have in Docker. See
// docs/reference/fields.md.
const (
	allPortsAnnotation         = "skein.dev/all-ports"
	extraNamesAnnotation       = "skein.dev/names"
	networkNamesAnnotation     = "compose.skein.dev/names"
	networkAddressesAnnotation = "compose.skein.dev/addresses"
	replicaPrefixAnnotation    = "compose.skein.dev/replica-prefix"
	networksAnnotation         = "compose.skein.dev/networks"
	linksAnnotation            = "compose.skein.dev/links"
	hostnameAnnotation         = "compose.skein.dev/hostname"
	domainnameAnnotation       = "compose.skein.dev/domainname"
)

// dockerHost is the name that always resolves to a Pod's node, even without an entry in
// extra_hosts.
const dockerHost = "host.docker.internal"

// hostGateway stands for the host's address in extra_hosts.
const hostGateway = "host-gateway"

// hostAliasName matches the names that Kubernetes accepts in hostAliases.
var hostAliasName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$`)
})

// serviceName returns the name of the Service with the given suffix for the workload app. The name
// is adjusted so that it starts with a letter and differs from the names of the other Compose
// services.
func (c *converter) serviceName(app, suffix string) string {
	name := app + suffix
	if app != "" && app[0] <= '9' {
		name = "svc-" + name
	}
	for name != app && c.isService(name) {
		name += "-ports"
	}
	return name
}

// workloadOfService is the inverse of serviceName.
func workloadOfService(name string) string {
	base := name
	for strings.HasSuffix(base, "-ports") {
		base = strings.TrimSuffix(base, "-ports")
	}
	for _, suffix := range []string{publishedSuffix, ephemeralSuffix} {
		if app, ok := strings.CutSuffix(base, suffix); ok {
			name = app
		}
	}
	if app, ok := strings.CutPrefix(name, "svc-"); ok && app != "" && app[0] <= '9' {
		return app
	}
	return name
}

// isService reports whether name is the object name of one of the project's services.
func (c *converter) isService(name string) bool {
	return slices.ContainsFunc(c.project.ServiceNames(), func(s string) bool { return objectName(s) == name })
}

// putService adds a Service that selects the Pods of p.
func (c *converter) putService(at, suffix string, p *pod, annotations map[string]string, spec corev1.ServiceSpec) {
	service := &corev1.Service{ObjectMeta: c.meta(c.serviceName(p.app, suffix), c.labels(p.app)), Spec: spec}
	service.Annotations = annotations
	service.Spec.Selector = map[string]string{"app": p.app}
	c.put(at, "v1", "Service", service)
}

// expose adds the Services for a Pod: one that provides its DNS names, and others for its published
// ports.
func (c *converter) expose(p *pod) {
	s := p.group[0]
	if s.NetworkMode == "host" || s.NetworkMode == "none" {
		return
	}
	annotations := map[string]string{}
	own := c.serviceName(p.app, "")
	put(annotations, extraNamesAnnotation, strings.Join(slices.DeleteFunc(c.allNames(s), func(name string) bool { return name == own }), ","))
	c.annotateNames(s, annotations)
	c.annotateLoopbackPorts(p, annotations)
	c.publishIPv6(p, annotations)
	c.putService(p.at(s), "", p, annotations, corev1.ServiceSpec{})
	c.publish(p)
}

// annotateNames sets the annotations that give a service a stable address and its DNS names on each
// network.
func (c *converter) annotateNames(s types.ServiceConfig, annotations map[string]string) {
	var names, addresses []string
	for _, key := range c.attachedNetworks(s) {
		network := c.networkName(key)
		for _, name := range namesOn(s, key) {
			names = append(names, network+"/"+name)
		}
		if config := s.Networks[key]; config != nil && config.Ipv4Address != "" {
			addresses = append(addresses, network+"/"+config.Ipv4Address)
		}
	}
	annotations[allPortsAnnotation] = "true"
	annotations[networkNamesAnnotation] = strings.Join(names, ",")
	put(annotations, networkAddressesAnnotation, strings.Join(addresses, ","))
	if s.ContainerName == "" {
		annotations[replicaPrefixAnnotation] = c.project.Name + "-" + s.Name
	}
}

// namesOn returns the DNS names of a service on one network, starting with the service name.
func namesOn(s types.ServiceConfig, network string) []string {
	others := []string{objectName(s.Name), s.ContainerName, s.Hostname}
	if config := s.Networks[network]; config != nil {
		others = append(others, config.Aliases...)
	}
	slices.Sort(others)
	others = slices.DeleteFunc(slices.Compact(others), func(name string) bool { return name == "" || name == s.Name })
	return append([]string{s.Name}, others...)
}

// allNames returns the DNS names of a service on all networks, and the aliases that other services
// give it in links. Pods that are not on any Compose network resolve these names.
func (c *converter) allNames(s types.ServiceConfig) []string {
	var all []string
	for _, network := range c.attachedNetworks(s) {
		all = append(all, namesOn(s, network)...)
	}
	for _, other := range c.project.Services {
		for _, link := range other.Links {
			if target, alias, ok := strings.Cut(link, ":"); ok && target == s.Name {
				all = append(all, alias)
			}
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// resolvesNetworks reports whether the node's DNS server resolves names for the Pod per Compose
// network, as Docker's DNS server does.
func (p *pod) resolvesNetworks() bool { return p.group[0].NetworkMode != "host" }

// network sets the Pod's host name, networks and name resolution.
func (p *pod) network(spec *corev1.PodSpec) {
	s := p.group[0]
	spec.HostNetwork = s.NetworkMode == "host"
	if spec.HostNetwork {
		p.pinToHostFirewall()
	}

	p.hostname(s, spec)
	p.nameReplicas(s)
	p.dns(s, spec)
	links := p.links(s)
	spec.HostAliases = p.extraHosts(s, links)
	p.c.labelNetworks(s, p.labels)
	if !p.resolvesNetworks() {
		return
	}
	var networks, aliases []string
	for _, key := range p.c.attachedNetworks(s) {
		networks = append(networks, p.c.networkName(key))
	}
	for _, alias := range sortedKeys(links) {
		aliases = append(aliases, alias+"="+links[alias])
	}
	p.annotations[networksAnnotation] = strings.Join(networks, ",")
	put(p.annotations, linksAnnotation, strings.Join(aliases, ","))
}

// hostname sets the host name. Without a hostname key, a single replica gets the service's name and
// several replicas get the names of their Pods.
func (p *pod) hostname(s types.ServiceConfig, spec *corev1.PodSpec) {
	name := s.Hostname
	if name == "" && !p.c.hasReplicas(s) && s.NetworkMode != "host" {
		name = p.app
	}
	const maxHostname = 64
	switch {
	case name == "":
	case len(name) > maxHostname:
		p.c.refuse(p.at(s, "hostname"), "", "hostname is longer than %d characters", maxHostname)
	case objectName(name) == name && s.NetworkMode != "host":
		spec.Hostname = name
	default:
		p.annotations[hostnameAnnotation] = name
	}
	put(p.annotations, domainnameAnnotation, s.DomainName)
}

// dns converts dns, dns_search and dns_opt.
func (p *pod) dns(s types.ServiceConfig, spec *corev1.PodSpec) {
	const maxServers = 3
	servers := s.DNS
	if len(servers) > maxServers {
		p.c.warn(p.at(s, "dns"), "dns: only the first %d servers are used", maxServers)
		servers = servers[:maxServers]
	}
	var options []corev1.PodDNSConfigOption
	switch {
	case s.NetworkMode == "host" && len(servers) > 0:
		spec.DNSPolicy = corev1.DNSNone
	case s.NetworkMode == "host":
		spec.DNSPolicy = corev1.DNSClusterFirstWithHostNet
		// Try a dotted name unchanged first, so that a Service cannot shadow a public name.
		if !slices.ContainsFunc(s.DNSOpts, func(option string) bool { return strings.HasPrefix(option, "ndots:") }) {
			options = append(options, corev1.PodDNSConfigOption{Name: "ndots", Value: new("1")})
		}
	}
	for _, option := range s.DNSOpts {
		name, value, _ := strings.Cut(option, ":")
		options = append(options, corev1.PodDNSConfigOption{Name: name, Value: optional(value)})
	}
	spec.DNSConfig = optional(corev1.PodDNSConfig{Nameservers: servers, Searches: s.DNSSearch, Options: options})
}

// links returns the targets of links and external_links by alias.
func (p *pod) links(s types.ServiceConfig) map[string]string {
	links := map[string]string{}
	for _, link := range slices.Concat(s.Links, s.ExternalLinks) {
		if target, alias, ok := strings.Cut(link, ":"); ok && alias != target {
			links[alias] = target
		}
	}

	at := p.at(s, "external_links")
	switch {
	case len(s.ExternalLinks) == 0:
	case !p.resolvesNetworks():
		p.c.refuse(at, "configure the application to connect to SERVICE.PROJECT instead", "external_links is not supported with network_mode: host")
	case !slices.ContainsFunc(p.c.attachedNetworks(s), p.c.isShared):
		p.c.warn(at, "external_links: the linked container must be a service in this cluster, on an external network that %s also joins", s.Name)
	}
	return links
}

// extraHosts returns the hostAliases for extra_hosts. Entries that hostAliases cannot express are
// added to links instead.
func (p *pod) extraHosts(s types.ServiceConfig, links map[string]string) []corev1.HostAlias {
	byAddress := map[string][]string{}
	for _, host := range sortedKeys(s.ExtraHosts) {
		name := strings.ToLower(host)
		for _, address := range s.ExtraHosts[host] {
			if address == hostGateway {
				address = cmp.Or(p.pinToHostGateway(), address)
			}

			addr, err := netip.ParseAddr(address)
			switch gateway := address == hostGateway; {
			case gateway && name == dockerHost:
			case err != nil && !gateway:
				p.c.refuse(p.at(s, "extra_hosts"), "use an IP address or host-gateway", "extra_hosts: %s is not an IP address", quote(address))
			case !gateway && hostAliasName().MatchString(name):
				byAddress[address] = append(byAddress[address], name)
			case gateway && p.resolvesNetworks():
				links[name] = dockerHost
			case gateway:
				p.c.warn(p.at(s, "extra_hosts"), "extra_hosts: %s is ignored; use the name %s to reach the node", host, dockerHost)
			case addr.Is4() && p.resolvesNetworks():
				links[name] = cmp.Or(links[name], address)
			default:
				p.c.refuse(p.at(s, "extra_hosts"), "use letters, digits, dots and hyphens", "extra_hosts: %s is not a valid host name", quote(host))
			}
		}
	}
	var out []corev1.HostAlias
	for _, address := range sortedKeys(byAddress) {
		out = append(out, corev1.HostAlias{IP: address, Hostnames: byAddress[address]})
	}
	return out
}
