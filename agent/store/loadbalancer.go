package store

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// programKey returns the allocation key for a port that a host process listens on.
func programKey(port int32, p corev1.Protocol) string { return "program " + portKey(port, p) }

// hintPort suggests how to choose a different port. It appends alternatives to the hint, except for
// Compose services.
func hintPort(svc *corev1.Service, p *corev1.ServicePort, alternatives string) string {
	if networking.ComposePorts(svc) {
		return fmt.Sprintf(`publish a different host port in the Compose file: "PORT:%s" instead of "%d:%s"`, p.TargetPort.String(), p.Port, p.TargetPort.String())
	}
	return "use a different port" + alternatives
}

// awaitedKey returns the allocation key for a port that a Service is waiting for. Services that
// request the port later must queue behind that Service.
func awaitedKey(port string) string { return "awaited " + port }

// portOwner returns the owner of a port on the nodes, or a Service that is already waiting for the
// port. It returns "" if svc can use the port.
func (a *serviceIPs) portOwner(key, self string, svc *corev1.Service) string {
	if owner := a.owner(key, self); owner != "" || slices.Contains(a.allocated.held[object.KeyOf(svc)].keys, key) {
		return owner
	}
	return a.owner(awaitedKey(key), self)
}

// awaitPorts makes a Service wait for ports that another Service or the router uses, and reports
// whether the Service must wait. A Service that is already reachable from outside the cluster never
// waits, because an update must not take it offline.
func (a *serviceIPs) awaitPorts(svc *corev1.Service, self string) bool {
	if networking.ComposePorts(svc) || len(svc.Status.LoadBalancer.Ingress) > 0 || networking.Translated(svc) {
		return false
	}
	reason := ""
	cause := networking.ReasonPortTaken
	for i := range svc.Spec.Ports {
		key := portKey(svc.Spec.Ports[i].Port, svc.Spec.Ports[i].Protocol)
		owner := a.portOwner(key, self, svc)
		if strings.HasPrefix(owner, "node ") {
			return false
		}
		if p := &svc.Spec.Ports[i]; cause == networking.ReasonPortTaken && a.waitsForRouter(svc, p) {
			reason = fmt.Sprintf("the router uses port %s on every node", key)
			cause = networking.ReasonRouterHasPort
		}
		if owner != "" && reason == "" {
			reason = fmt.Sprintf("%s uses port %s on every node", owner, key)
		}
	}
	if reason == "" {
		return false
	}
	for i := range svc.Spec.Ports {
		a.pending[awaitedKey(portKey(svc.Spec.Ports[i].Port, svc.Spec.Ports[i].Protocol))] = self
	}
	networking.AwaitPorts(svc, cause, reason, metav1.Time{Time: a.now().UTC().Truncate(time.Second)})
	return true
}

// openPorts reserves the ports of a LoadBalancer Service on every node, and rejects ports that are
// in use. The Service keeps the ports that it already has, even if a program or a Pod has since
// started to use them.
func (a *serviceIPs) openPorts(svc *corev1.Service, self string) error {
	if a.awaitPorts(svc, self) {
		return nil
	}
	held := a.allocated.held[object.KeyOf(svc)].keys
	for i := range svc.Spec.Ports {
		p := &svc.Spec.Ports[i]
		key := portKey(p.Port, p.Protocol)
		reject := func(hint, format string, args ...any) error {
			return withField(fmt.Sprintf("spec.ports[%d].port", i), errorf(Refused, hint, "port %s is not available on the nodes: %s; nothing was changed", key, fmt.Sprintf(format, args...)))
		}
		if a.routerHolds(svc, p.Port, p.Protocol) {
			alternatives := routerAlternatives
			if networking.ComposePorts(svc) {
				alternatives = ", put the service behind the router with the label skein.dev/host, or " + routernet.MoveRouter
			}
			return reject(hintPort(svc, p, "")+alternatives, "the router uses it")
		}

		// A Service that waits for a pool address also counts as an owner of its ports.
		serves := slices.Contains(held, key) && len(svc.Status.LoadBalancer.Ingress) > 0
		if owner := a.portOwner(key, self, svc); strings.HasPrefix(owner, "node ") {
			return reject(hintPort(svc, p, ""), "the agent uses it")
		} else if owner != "" && !serves {
			return reject(hintPort(svc, p, " or type: NodePort, or create an AddressPool so that each Service gets its own address"), "%s uses it", owner)
		}
		a.pending[key] = self
		if slices.Contains(held, key) {
			continue
		}
		if owner := a.allocated.owner(programKey(p.Port, p.Protocol), self); owner != "" {
			program := a.program(owner, p)
			remedy := "stop that program"
			if strings.HasPrefix(program, "pod ") { // a Pod on the host network
				remedy = "delete that Pod"
			}
			hint := hintPort(svc, p, "") + ", or " + remedy + "; to exclude a node, give it the label " + corev1.LabelNodeExcludeBalancers
			return withListener(p, reject(hint, "%s is already listening on that port on %s", program, owner))
		}
		pods, err := a.podPorts()
		if err != nil {
			return err
		}
		if owner := pods[key]; owner != "" {
			return reject(hintPort(svc, p, " or a different hostPort"), "%s uses it as a hostPort", owner)
		}
	}
	return nil
}

// pools maps the addresses of all AddressPools to the pools' names. It includes the pools of the
// current transaction, so that one file can hold a pool and the Services that use it.
func (a *serviceIPs) pools() (map[netip.Addr]string, error) {
	return poolAddresses(a.store(), a.applied)
}

func poolAddresses(stored *state.Store, applied []*object.AddressPool) (map[netip.Addr]string, error) {
	pools := slices.Clone(applied)
	for _, row := range stored.List(object.KindAddressPool, "", "") {
		if slices.ContainsFunc(applied, func(p *object.AddressPool) bool { return p.Name == row.Key.Name }) {
			continue
		}
		p, err := object.Decode[object.AddressPool](row)
		if err != nil {
			return nil, err
		}
		pools = append(pools, p)
	}
	out := map[netip.Addr]string{}
	for _, p := range pools {
		for _, addr := range networking.PoolAddresses(p) {
			out[addr] = p.Name
		}
	}
	return out, nil
}

func poolsIn(manifests []manifest.Manifest) []*object.AddressPool {
	var out []*object.AddressPool
	for i := range manifests {
		if p, ok := manifests[i].Object.(*object.AddressPool); ok {
			out = append(out, p)
		}
	}
	return out
}

// externalKey returns the allocation key for an address that a Service or the router requests for
// external clients. It differs from the key of a cluster IP, because a Service may request any address.
func externalKey(addr string) string { return "external " + addr }

// requests reports whether the stored Service already requests an external address.
func (a *serviceIPs) requests(svc *corev1.Service, addr string) bool {
	return slices.Contains(a.allocated.held[object.KeyOf(svc)].keys, externalKey(addr))
}

// checkPooled rejects a new request for a pool address that another Service uses. Any number of
// Services may request an address outside the pools. The leader assigns only pool addresses, so
// these Services wait, and the oldest gets the address once a pool contains it.
func (a *serviceIPs) checkPooled(svc *corev1.Service, self string, pools map[netip.Addr]string) error {
	for _, addr := range networking.RequestedPoolAddresses(svc) {
		text := addr.String()
		if pools[addr] == "" {
			continue
		}
		path := "spec.externalIPs"
		if text == svc.Spec.LoadBalancerIP {
			path = "spec.loadBalancerIP"
		}
		if owner := a.owner(externalKey(text), self); owner != "" && !a.requests(svc, text) {
			return withField(path, errorf(Refused, "request a different address, or omit the field to have one assigned", "address %s is already used by %s; nothing was changed", text, owner))
		}
		a.pending[externalKey(text)] = self
	}
	return nil
}

// warnAddresses warns about the requested addresses that a Service does not get.
func (s *Store) warnAddresses(set *changeSet, i int) ([]string, error) {
	svc := set.out.Objects[i].(*corev1.Service)
	var out []string
	if svc.Spec.LoadBalancerIP != "" && svc.Spec.Type != corev1.ServiceTypeLoadBalancer {
		out = append(out, fmt.Sprintf("service %q: spec.loadBalancerIP: is ignored: the Service is not of type LoadBalancer", svc.Name))
	}
	outside, err := s.outsidePools(set, svc)
	if len(outside) > 0 {
		out = append(out, fmt.Sprintf("service %q is waiting for an address: %s", svc.Name, networking.NotInPool(outside)))
	}
	return out, err
}

// outsidePools returns the addresses that a Service requests and that no AddressPool contains.
func (s *Store) outsidePools(set *changeSet, svc *corev1.Service) ([]netip.Addr, error) {
	requested := networking.RequestedPoolAddresses(svc)
	if len(requested) == 0 {
		return nil, nil
	}
	pools, err := poolAddresses(s.state(), poolsIn(set.given))
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(requested, func(addr netip.Addr) bool { return pools[addr] != "" }), nil
}

// program returns the name of the process that listens on a port of a node.
func (a *serviceIPs) program(node string, p *corev1.ServicePort) string {
	row, exists := a.store().Get(state.Key{Kind: object.KindNode, Name: strings.TrimPrefix(node, "node ")})
	if !exists {
		return "a program"
	}
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return "a program"
	}
	for _, l := range networking.Listeners(n) {
		if l.Port == p.Port && l.Protocol == p.Protocol {
			return cmp.Or(l.Program, "a program")
		}
	}
	return "a program"
}

// podPorts maps the host ports that Pods use to the name of one such Pod.
func (a *serviceIPs) podPorts() (map[string]string, error) {
	if a.hostPorts != nil {
		return a.hostPorts, nil
	}
	out := map[string]string{}
	for _, row := range a.store().List(object.KindPod, "", "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
			continue
		}
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			for _, p := range c.Ports {
				if p.HostPort > 0 && p.HostIP != "127.0.0.1" {
					out[portKey(p.HostPort, cmp.Or(p.Protocol, corev1.ProtocolTCP))] = "pod " + row.Key.Namespace + "/" + row.Key.Name
				}
			}
		}
	}
	a.hostPorts = out
	return out, nil
}

// exposedPorts returns the ports of a Service that may be more open than its user expects.
func (s *Store) exposedPorts(svc *corev1.Service) ([]corev1.ServicePort, error) {
	if !networking.ComposePorts(svc) {
		return svc.Spec.Ports, nil
	}
	project, err := object.ProjectNetworkOf(s.state(), svc.Namespace)
	if err != nil {
		return nil, err
	}
	var origin composenet.Origin
	if project != nil && project.Spec.Origin != nil {
		origin = *project.Spec.Origin
	}

	ipv6Only := strings.Split(svc.Annotations[composenet.AnnotationIPv6Only], ",")
	return slices.DeleteFunc(slices.Clone(svc.Spec.Ports), func(p corev1.ServicePort) bool {
		ofProxy := p.Port == 80 || p.Port == 443 // meant for all clients
		restricted := origin.Restricts(composenet.Port{Number: uint16(p.Port), Protocol: string(p.Protocol)})
		relayed := p.Name != "" && slices.Contains(ipv6Only, p.Name) // the rules for incoming traffic apply
		return ofProxy || restricted || relayed
	}), nil
}

// warnExposed warns about ports that become publicly reachable, because users tend to assume that
// the nodes' firewalls protect those ports.
func (s *Store) warnExposed(set *changeSet, i int) ([]string, error) {
	svc, ok := set.out.Objects[i].(*corev1.Service)
	if !ok || set.out.Results[i].Action == manifest.Unchanged || !networking.Balanced(svc) {
		return nil, nil
	}
	if c := meta.FindStatusCondition(svc.Status.Conditions, networking.ServiceAwaitsPorts); c != nil {
		if c.Reason == networking.ReasonRouterHasPort {
			return []string{fmt.Sprintf("service %q is waiting for an address: %s; use a different port%s", svc.Name, c.Message, routerAlternatives)}, nil
		}
		return []string{fmt.Sprintf("service %q is waiting for an address: %s; use a different port or type: NodePort, or "+
			"create an AddressPool so that each Service gets its own address", svc.Name, c.Message)}, nil
	}
	exposed, err := s.exposedPorts(svc)
	if err != nil {
		return nil, err
	}
	wasExposed := set.restore != nil
	if wasExposed || len(svc.Spec.LoadBalancerSourceRanges) > 0 || len(exposed) == 0 {
		return nil, nil
	}
	var ports []string
	for _, p := range exposed {
		ports = append(ports, portKey(p.Port, p.Protocol))
	}
	where := "every node"
	if svc.Spec.LoadBalancerIP != "" {
		where = svc.Spec.LoadBalancerIP
		if outside, err := s.outsidePools(set, svc); err != nil || len(outside) > 0 && outside[0].String() == where {
			return nil, err // see warnAddresses
		}
	} else if !networking.OnNodes(svc, len(s.state().List(object.KindAddressPool, "", "")) > 0) {
		where = "its AddressPool address"
		if networking.ComposePorts(svc) {
			where += " (or on every node, if none is free)"
		}
	}
	if networking.Translated(svc) {
		where = "every node"
	}
	limit := "restrict access with spec.loadBalancerSourceRanges"
	if networking.ComposePorts(svc) {
		p := exposed[0]
		limit = fmt.Sprintf(`use "127.0.0.1:%d:%s" in the Compose file to allow access only from the service's own node`, p.Port, p.TargetPort.String())
	}
	return []string{fmt.Sprintf("service %q exposes %s on %s to all clients, bypassing the nodes' rules for incoming traffic; %s",
		svc.Name, strings.Join(ports, ", "), where, limit)}, nil
}
