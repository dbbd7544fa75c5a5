package dataplane

import (
	"fmt"
	"net"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/relay"
)

// maxCauses limits the lines of the condition.
const maxCauses = 5

// NodeConditions returns core.NodePortsDegraded, if it is true.
func (t *DataPlane) NodeConditions() []corev1.NodeCondition {
	causes, lacksIPv6 := t.relayFailures()
	causes = append(causes, t.takenSubnetProblems()...)
	causes = append(causes, t.missingAddressProblems()...)
	if t.hidesVisitors() {
		causes = append(causes, fmt.Sprintf("visitors who pass between nodes appear to come from a private address, "+
			"because the host's firewall drops port %d (TCP and UDP) from %s", object.TunnelPort, t.cfg.Ranges.Pods()))
	}

	c := corev1.NodeCondition{Type: core.NodePortsDegraded, Status: corev1.ConditionTrue}
	switch {
	case len(causes) > 0:
		c.Reason = "PortTrouble"
		c.Message = strings.Join(causes[:min(len(causes), maxCauses)], "\n")
	case lacksIPv6:
		c.Reason = core.ReasonNoIPv6
		c.Message = "published ports answer only over IPv4, because " + relay.ReasonNoIPv6
	default:
		return nil
	}
	return []corev1.NodeCondition{c}
}

func (t *DataPlane) relayFailures() (causes []string, lacksIPv6 bool) {
	if t.cfg.Relay == nil {
		return nil, false
	}
	status, err := t.cfg.Relay.Status()
	if err != nil {
		return []string{"ports on 127.0.0.1 and on IPv6 addresses are closed: " + err.Error()}, false
	}

	if status.Refused > 0 {
		causes = append(causes, fmt.Sprintf("%d connections were reset, because %d others were waiting for their services", status.Refused, relay.MaxWaiting))
	}
	for _, u := range status.Unbound {
		switch {
		case u.Reason == relay.ReasonNoIPv6:
			lacksIPv6 = true
		case slices.Contains(loopbackAliases, u.Addr.Addr()) && u.Target.Addr() != u.Addr.Addr(): // a host program may keep such a port
		default:
			causes = append(causes, fmt.Sprintf("port %s is closed, because %s", u.Socket, u.Reason))
		}
	}
	return causes, lacksIPv6
}

// missingAddressProblems describes the host ports of a single node that are on an address which it lacks, as after
// a rebuild on another server. With several nodes, such an address may be meant to move between them.
func (t *DataPlane) missingAddressProblems() (causes []string) {
	if t.cfg.HostAddresses == nil {
		return nil
	}
	own, err := t.cfg.HostAddresses()
	if err != nil {
		return []string{"cannot list the host's addresses: " + err.Error()}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.model.nodes) > 1 {
		return nil
	}

	for _, l := range t.localPods {
		for f := range l.hostPorts {
			isAddress := func(a net.Addr) bool { return strings.HasPrefix(a.String(), f.Addr.String()+"/") }
			if f.Addr.IsValid() && !f.Addr.IsLoopback() && !slices.ContainsFunc(own, isAddress) {
				causes = append(causes, fmt.Sprintf("port %s:%d of %s is closed, because the host does not have that address; change it in the file, and apply that",
					f.Addr, f.Port, l.namespace))
			}
		}
	}
	slices.Sort(causes)
	return slices.Compact(causes)
}
