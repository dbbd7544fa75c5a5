package checks

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// maxFixedRange is the longest range of UDP ports that a program is expected to bind at its start. A
// longer one is usually a pool, from which a media server binds a port for each call.
const maxFixedRange = 4

// addUDPPorts adds the UDP ports that the next version must bind, and names those that cannot be
// checked. Only declared ports count, because a client's socket looks like a server's.
func (p Project) addUDPPorts(baseline *release.Inspection, open release.OpenPorts, live, desired []object.Object) {
	next := workloadsOf(desired)
	for _, service := range slices.Sorted(maps.Keys(workloadsOf(live))) {
		declared := p.declaredUDPPorts(live, service)
		kept := declared
		if next[service] != nil {
			kept = p.declaredUDPPorts(desired, service)
		}

		var required, skipped []int32
		for _, port := range slices.Sorted(maps.Keys(declared)) {
			switch {
			case !kept[port]:
			case open.UDPUnknown[service]:
				skipped = append(skipped, port)
			case !slices.Contains(open.UDP[service], port):
			case isInPool(declared, port):
				skipped = append(skipped, port)
			default:
				required = append(required, port)
			}
		}

		if len(skipped) > 0 {
			baseline.Unchecked = append(baseline.Unchecked, "UDP "+judge.DescribePorts(skipped)+" of "+service)
		}
		if len(required) == 0 {
			continue
		}
		if baseline.UDPPorts == nil {
			baseline.UDPPorts = map[string][]int32{}
		}
		baseline.UDPPorts[service] = required
	}
}

// isInPool reports whether a port is among more than maxFixedRange consecutive declared ports.
func isInPool(declared map[int32]bool, port int32) bool {
	first := port
	for declared[first-1] {
		first--
	}
	last := port
	for declared[last+1] {
		last++
	}
	return last-first+1 > maxFixedRange
}

// declaredUDPPorts returns the UDP ports of a service's containers that it publishes or exposes.
func (p Project) declaredUDPPorts(project []object.Object, service string) map[int32]bool {
	ports := map[int32]bool{}
	for _, obj := range project {
		if serviceOf(obj) != service {
			continue
		}
		for _, port := range udpPortsOf(obj) {
			ports[port] = true
		}
	}

	for _, entry := range p.Exposed {
		entry, isUDP := strings.CutSuffix(entry, "/udp")
		name, number, _ := strings.Cut(entry, ":")
		port, err := strconv.ParseUint(number, 10, 16)
		if isUDP && name == service && err == nil {
			ports[int32(port)] = true
		}
	}
	return ports
}

func udpPortsOf(obj object.Object) (ports []int32) {
	if svc, ok := obj.(*corev1.Service); ok {
		for _, port := range svc.Spec.Ports {
			if port.Protocol == corev1.ProtocolUDP {
				ports = append(ports, cmp.Or(port.TargetPort.IntVal, port.Port))
			}
		}
	}

	template, hasPods := object.PodTemplateOf(obj)
	if !hasPods {
		return ports
	}
	for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
		for _, port := range c.Ports {
			if port.Protocol == corev1.ProtocolUDP {
				ports = append(ports, port.ContainerPort)
			}
		}
	}
	return ports
}
