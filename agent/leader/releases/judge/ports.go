package judge

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/agent/object/release"
)

// maxListedPorts limits a message about a service that listens on a range of ports.
const maxListedPorts = 8

// PortError describes a closed port without which a service does not work, or returns "".
func PortError(baseline *release.Inspection, service string, open []int32) string {
	closed := closedPorts(baseline, service, open)
	needed := slices.DeleteFunc(slices.Clone(closed), func(port int32) bool { return slices.Contains(baseline.Unused[service], port) })
	if len(needed) == 0 && len(closed) == len(baseline.Ports[service]) {
		needed = closed
	}

	if len(needed) == 0 {
		return ""
	}
	return fmt.Sprintf("port %d was open before, and is not now", needed[0])
}

// UDPPortError describes a UDP port that a service has not bound again, or returns "".
func UDPPortError(baseline *release.Inspection, service string, open release.OpenPorts) string {
	if open.UDPUnknown[service] {
		return ""
	}

	for _, port := range baseline.UDPPorts[service] {
		if !slices.Contains(open.UDP[service], port) {
			return fmt.Sprintf("UDP port %d was open before, and is not now", port)
		}
	}
	return ""
}

func closedPorts(baseline *release.Inspection, service string, open []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(baseline.Ports[service]), func(port int32) bool { return slices.Contains(open, port) })
}

// DescribePorts returns a phrase such as "ports 80, 443".
func DescribePorts(ports []int32) string {
	var listed []string
	for _, port := range ports[:min(len(ports), maxListedPorts)] {
		listed = append(listed, strconv.Itoa(int(port)))
	}

	list := strings.Join(listed, ", ")
	switch {
	case len(ports) == 1:
		return "port " + list
	case len(ports) > len(listed):
		return fmt.Sprintf("ports %s and %d more", list, len(ports)-len(listed))
	}
	return "ports " + list
}
