package dataplane

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// isAgentPort reports whether a frontend is a host port that the agent needs. Such ports are never
// redirected, even if a stored object requests it, because the node would lose contact with the
// cluster.
func (t *DataPlane) isAgentPort(f loadbalancer.Frontend) bool {
	if f.Addr.IsValid() && f.Addr != t.cfg.Address {
		return false
	}
	return f.Port == t.cfg.Port || f.Protocol == loadbalancer.UDP && (f.Port == object.TunnelPort || f.Port == object.WireGuardPort && t.cfg.Key != nil)
}

// CheckHostPorts returns an error if a host port that the Pod requests is in use. The error names
// what is using the port. CheckHostPorts must be called before Admit, which redirects the port's
// traffic from host programs to the Pod.
func (t *DataPlane) CheckHostPorts(pod *corev1.Pod) error {
	if pod.Spec.HostNetwork {
		return t.awaitRouter(pod) // any other conflict makes the Pod's own bind fail
	}
	ports := newLocalPod(pod, netip.Addr{}).hostPorts
	for _, f := range slices.SortedFunc(maps.Keys(ports), compareFrontends) {
		if t.isAgentPort(f) {
			return fmt.Errorf("port %d/%s is used by the agent on this node: choose another hostPort", f.Port, f.Protocol)
		}
		if owner := t.serviceAt(f); owner != "" {
			return fmt.Errorf("port %d/%s is used by Service %s on every node: choose another hostPort, or delete the Service", f.Port, f.Protocol, owner)
		}
		owner, err := t.listener(f)
		if err != nil {
			return err
		}
		if owner != "" {
			return fmt.Errorf("port %d/%s on this node is in use by %s: stop that program, or choose another hostPort or node", f.Port, f.Protocol, owner)
		}
	}
	return nil
}

// listener returns the name of the host program that listens on a frontend's port, or "".
func (t *DataPlane) listener(f loadbalancer.Frontend) (string, error) {
	if t.cfg.Listener == nil {
		return "", nil
	}
	if own, err := t.routerListens(f.Protocol, f.Port); own || err != nil {
		return "", err // the router will release the port
	}
	addr := f.Addr
	if !addr.IsValid() {
		addr = netip.IPv4Unspecified()
	}
	return t.cfg.Listener(uint8(f.Protocol), netip.AddrPortFrom(addr, f.Port), Resolver)
}

func compareFrontends(a, b loadbalancer.Frontend) int {
	return cmp.Or(cmp.Compare(a.Port, b.Port), cmp.Compare(a.Protocol, b.Protocol), a.Addr.Compare(b.Addr))
}

// A nodePort is a Service port that is opened on every node.
type nodePort struct {
	loadbalancer.Frontend
	service state.Key
	closed  bool // not opened on this node because a host program was using it
}

// nodePorts returns the node ports of all Services. The caller holds mu.
func (t *DataPlane) nodePorts() []nodePort {
	var out []nodePort
	for _, key := range t.model.all() {
		if t.model.withheld[key.Namespace] {
			continue
		}
		s := t.model.services[key]
		for i := range s.Spec.Ports {
			p := &s.Spec.Ports[i]
			if p.NodePort > 0 {
				out = append(out, nodePort{Frontend: loadbalancer.Frontend{Protocol: toProtocol(p.Protocol), Port: uint16(p.NodePort)}, service: key})
			}
			if networking.Balanced(s.Service) {
				f := hostFrontend(p)
				_, open := s.frontends[f]
				out = append(out, nodePort{f, key, !open})
			}
		}
	}
	return out
}

// portConflicts describes the node ports that conflict with a host program.
func (t *DataPlane) portConflicts(list []nodePort) []string {
	var out []string
	for _, p := range list {
		service := p.service.Namespace + "/" + p.service.Name
		if t.isAgentPort(p.Frontend) {
			out = append(out, fmt.Sprintf("node port %d/%s of Service %s is unavailable on this node because the agent uses it; choose another port", p.Port, p.Protocol, service))
			continue
		}
		switch owner, err := t.listener(p.Frontend); {
		case err != nil || owner == "":
		case p.closed:
			out = append(out, fmt.Sprintf("port %d/%s of Service %s is unavailable on this node because %s was already using it", p.Port, p.Protocol, service, owner))
		default:
			out = append(out, fmt.Sprintf("%s listens on port %d/%s but receives no traffic, because that port is the node port of Service %s", owner, p.Port, p.Protocol, service))
		}
	}
	return out
}
