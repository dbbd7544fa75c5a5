package plan

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// A listener is an address of the host that leads to a port of a container. It lacks the host's port, which
// comparePorts covers, and which Docker may have chosen itself.
type listener struct {
	addr     netip.Addr
	target   int
	protocol string // in lower case
}

func (l listener) String() string { return fmt.Sprintf("%d/%s on %s", l.target, l.protocol, l.addr) }

// listenersOf returns the addresses on which Docker has in fact published the ports of containers.
func listenersOf(containers []dockerengine.Container) (list []listener) {
	for _, c := range containers {
		for port, bindings := range c.NetworkSettings.Ports {
			for _, b := range bindings {
				if b.HostPort != "" { // a routed network opens the port only on the container's address
					list = append(list, listener{addr: b.HostIP, target: int(port.Num()), protocol: string(port.Proto())})
				}
			}
		}
	}
	return list
}

// publishesOverIPv6 reports whether Docker opens the project's ports over IPv6. It does unless the host lacks
// IPv6 or the userland proxy is off, which shows only at a port that is published without an address.
func (c *Candidate) publishesOverIPv6() bool {
	if slices.ContainsFunc(listenersOf(c.Containers), func(l listener) bool { return l.addr.Is6() }) {
		return true
	}

	for _, service := range c.Description.Services {
		actual := listenersOf(c.running(service.Name))
		for _, port := range service.Ports {
			onAll := listener{addr: netip.IPv4Unspecified(), target: port.Target, protocol: port.Protocol}
			if port.HostIP == "" && slices.Contains(actual, onAll) {
				return false
			}
		}
	}
	return true
}

// checkBindings refuses a project unless skein opens its ports on the same addresses as Docker has.
func (p *Project) checkBindings(in *Input) {
	if p.Interrupted(in.Node) {
		return
	}

	for _, service := range p.Description.Services {
		running := p.running(service.Name)
		if len(running) == 0 || service.Scheduled {
			continue
		}

		var planned []listener
		for _, port := range p.Manifest.Published {
			if port.Service == service.Name {
				planned = append(planned, listener{addr: port.Addr, target: port.Target, protocol: strings.ToLower(port.Protocol)})
			}
		}
		actual := listenersOf(running)

		if added := missingFrom(actual, planned); len(added) > 0 {
			p.refuse(`give each port the address that "docker compose ps" shows, and run "docker compose up -d"`,
				"skein would publish ports of %s that Docker does not: %s", service.Name, formatListeners(added))
		}
		// The converter warns about the limits of a port without a number.
		lost := slices.DeleteFunc(missingFrom(planned, actual), func(l listener) bool { return isEphemeral(service, l) })
		if len(lost) > 0 {
			p.refuse(`publish each port on all addresses, or on one, and run "docker compose up -d"`,
				"skein would not publish ports of %s that Docker does: %s", service.Name, formatListeners(lost))
		}
		p.checkRanges(service, running)
	}
}

// checkRanges refuses a project if Docker has chosen other ports from a range than skein would.
func (p *Project) checkRanges(service compose.DescribedService, running []dockerengine.Container) {
	for _, port := range service.Ports {
		if !strings.Contains(port.Published, "-") {
			continue
		}

		var planned []string
		for _, published := range p.Manifest.Published {
			if published.Service == service.Name && published.Target == port.Target && strings.EqualFold(published.Protocol, port.Protocol) {
				planned = append(planned, strconv.Itoa(published.Port))
			}
		}
		if actual := listOf(hostPortsOf(running, port)); actual != listOf(planned) {
			p.refuse(`replace the range by one port, and run "docker compose up -d"`,
				"from the range %s, Docker publishes %s for %s, but skein would publish %s", port.Published, actual, service.Name, listOf(planned))
		}
	}
}

// hostPortsOf returns the ports of the host that lead to a port of containers.
func hostPortsOf(containers []dockerengine.Container, port compose.DescribedPort) (numbers []string) {
	for _, c := range containers {
		for target, bindings := range c.NetworkSettings.Ports {
			if int(target.Num()) != port.Target || string(target.Proto()) != port.Protocol {
				continue
			}
			for _, b := range bindings {
				numbers = append(numbers, b.HostPort)
			}
		}
	}
	return numbers
}

// missingFrom returns those of others that list lacks.
func missingFrom(list, others []listener) []listener {
	return slices.DeleteFunc(slices.Clone(others), func(l listener) bool { return slices.Contains(list, l) })
}

func isEphemeral(service compose.DescribedService, l listener) bool {
	return slices.ContainsFunc(service.Ports, func(port compose.DescribedPort) bool {
		hasNumber := port.Published != "" && port.Published != "0"
		return !hasNumber && port.Target == l.target && port.Protocol == l.protocol
	})
}

func formatListeners(list []listener) string {
	var texts []string
	for _, l := range list {
		texts = append(texts, l.String())
	}
	return listOf(texts)
}
