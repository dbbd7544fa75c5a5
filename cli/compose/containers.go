package compose

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skein-dev/skein/internal/project/autoupdate"
	"github.com/skein-dev/skein/internal/project/discovery"
)

// proxiesOf returns the proxies for which a service has labels that skein does not convert itself.
func (c *converter) proxiesOf(s types.ServiceConfig) (proxies []string) {
	for key, value := range s.Labels {
		program := labelReader(strings.ToLower(key), value)
		forTraefik := program == "Traefik" && !c.usesTraefikLabels()
		if forTraefik || program == "Caddy" {
			proxies = append(proxies, program)
		}
	}
	return proxies
}

// describeContainers records on each workload what a discovery socket lists. A project that has nothing
// to do with a proxy gets no records. They are outside the Pod templates, so they restart nothing.
func (c *converter) describeContainers() {
	c.checkDiscoveryKey()
	for _, s := range c.project.Services {
		c.out.ProxyLabels = append(c.out.ProxyLabels, c.proxiesOf(s)...)
	}
	slices.Sort(c.out.ProxyLabels)
	c.out.ProxyLabels = slices.Compact(c.out.ProxyLabels)
	if len(c.out.ProxyLabels) == 0 && !c.labelsAreRead() {
		return
	}

	for _, group := range c.groups() {
		if isScheduled(group[0]) {
			continue
		}

		var containers []discovery.Container
		for _, s := range group {
			containers = append(containers, c.describeContainer(s))
		}
		annotate(c.workloadOf(group[0].Name), discovery.AnnotationContainers, discovery.FormatContainers(containers))
	}
}

func (c *converter) describeContainer(s types.ServiceConfig) discovery.Container {
	out := discovery.Container{
		Project: c.project.Name, Service: s.Name, Name: s.ContainerName, Image: s.Image,
		Labels: s.Labels, Ports: c.containerPorts(s), Checked: c.healthcheck(s) != nil,
	}

	switch {
	case strings.HasPrefix(s.NetworkMode, types.ServicePrefix):
		out.NetworkMode = discovery.ModeShared
	case s.NetworkMode != "": // Docker has a network for each of these modes
		out.NetworkMode = s.NetworkMode
		out.Networks = []discovery.Network{{Name: s.NetworkMode}}
	default:
		for _, key := range c.attachedNetworks(s) {
			config := cmp.Or(s.Networks[key], &types.ServiceNetworkConfig{})
			out.Networks = append(out.Networks, discovery.Network{Name: c.networkName(key), Aliases: config.Aliases})
		}
		out.NetworkMode = out.Networks[0].Name
	}
	return out
}

// containerPorts returns the sorted ports of the image, of expose and of ports. Without a label that
// names a port, Traefik takes the lowest.
func (c *converter) containerPorts(s types.ServiceConfig) []discovery.Port {
	var ports []discovery.Port
	for _, published := range s.Ports {
		port := discovery.Port{Number: uint16(published.Target), Protocol: strings.ToLower(protocolOf(published))}
		if number, err := strconv.ParseUint(published.Published, 10, 16); err == nil {
			port.HostPort = uint16(number)
			port.HostIP = published.HostIP
		}
		ports = append(ports, port)
	}

	exposed := []string(s.Expose)
	if image := c.image(s, autoupdate.Ports); image != nil {
		exposed = slices.Concat(exposed, image.ExposedPorts)
	}
	for _, text := range exposed {
		for _, port := range parseExposed(text) {
			if !slices.ContainsFunc(ports, func(p discovery.Port) bool { return p.Number == port.Number && p.Protocol == port.Protocol }) {
				ports = append(ports, port)
			}
		}
	}

	slices.SortStableFunc(ports, func(a, b discovery.Port) int {
		return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.Protocol, b.Protocol))
	})
	return slices.Compact(ports[:min(len(ports), maxDescribedPorts)])
}

// maxDescribedPorts keeps the range of a media server from exceeding the size of an annotation.
const maxDescribedPorts = 128

// parseExposed returns the ports of a text such as "80", "53/udp" or "8000-8010".
func parseExposed(text string) (ports []discovery.Port) {
	numbers, protocol, _ := strings.Cut(strings.ToLower(text), "/")
	first, last, _ := strings.Cut(numbers, "-")
	from, fromErr := strconv.ParseUint(first, 10, 16)
	to, toErr := strconv.ParseUint(cmp.Or(last, first), 10, 16)
	if fromErr != nil || toErr != nil {
		return nil
	}

	for number := from; number <= to && len(ports) < maxDescribedPorts; number++ {
		ports = append(ports, discovery.Port{Number: uint16(number), Protocol: cmp.Or(protocol, "tcp")})
	}
	return ports
}
