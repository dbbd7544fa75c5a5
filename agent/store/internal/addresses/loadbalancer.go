package addresses

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/consensus/state"
)

// programKey returns the allocation key for a port that a host process listens on.
func programKey(port int32, p corev1.Protocol) string { return "program " + PortKey(port, p) }

// hintPort suggests how to choose a different port. It appends alternatives to the hint, except for
// Compose services.
func hintPort(svc *corev1.Service, p *corev1.ServicePort, alternatives string) string {
	if networking.ComposePorts(svc) {
		return fmt.Sprintf(`publish a different host port in the Compose file: "PORT:%s" instead of "%d:%s"`, p.TargetPort.String(), p.Port, p.TargetPort.String())
	}
	return "use a different port" + alternatives
}

// hintAgentPort is like hintPort. A VPN cannot change its port without cutting off its clients.
func hintAgentPort(svc *corev1.Service, p *corev1.ServicePort) string {
	hint := hintPort(svc, p, "")
	if p.Port == object.WireGuardPort && p.Protocol == corev1.ProtocolUDP {
		hint += "; or, with a single server, set SKEIN_ENCRYPT_PODS=false in /etc/default/skein, and restart the agent"
	}
	return hint
}

// awaitedKey returns the allocation key for a port that a Service is waiting for. Services that
// request the port later must queue behind that Service.
func awaitedKey(port string) string { return "awaited " + port }

// portOwner returns the owner of a port on the nodes, or a Service that is already waiting for the
// port. It returns "" if svc can use the port.
func (a *Allocator) portOwner(key, self string, svc *corev1.Service) string {
	if owner := a.owner(key, self); owner != "" || slices.Contains(a.allocated.held[object.KeyOf(svc)].keys, key) {
		return owner
	}
	return a.owner(awaitedKey(key), self)
}

// awaitPorts makes a Service wait for ports that another Service or the router uses, and reports
// whether the Service must wait. A Service that is already reachable from outside the cluster never
// waits, because an update must not take it offline.
func (a *Allocator) awaitPorts(svc *corev1.Service, self string) bool {
	if networking.ComposePorts(svc) || len(svc.Status.LoadBalancer.Ingress) > 0 || networking.Translated(svc) {
		return false
	}
	reason := ""
	cause := networking.ReasonPortTaken
	for i := range svc.Spec.Ports {
		key := PortKey(svc.Spec.Ports[i].Port, svc.Spec.Ports[i].Protocol)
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
		a.pending[awaitedKey(PortKey(svc.Spec.Ports[i].Port, svc.Spec.Ports[i].Protocol))] = self
	}
	networking.AwaitPorts(svc, cause, reason, metav1.Time{Time: a.now().UTC().Truncate(time.Second)})
	return true
}

// openPorts reserves the ports of a LoadBalancer Service on every node, and rejects ports that are
// in use. The Service keeps the ports that it already has, even if a program or a Pod has since
// started to use them.
func (a *Allocator) openPorts(svc *corev1.Service, self string) error {
	if a.awaitPorts(svc, self) {
		return nil
	}
	held := a.allocated.held[object.KeyOf(svc)].keys
	for i := range svc.Spec.Ports {
		p := &svc.Spec.Ports[i]
		key := PortKey(p.Port, p.Protocol)
		unavailable := func(hint, format string, args ...any) error {
			return reject.WithField(fmt.Sprintf("spec.ports[%d].port", i), reject.Errorf(reject.Refused, hint, "port %s is not available on the nodes: %s; nothing was changed", key, fmt.Sprintf(format, args...)))
		}
		if a.routerHolds(svc, p.Port, p.Protocol) {
			alternatives := RouterAlternatives
			if networking.ComposePorts(svc) {
				alternatives = ", put the service behind the router with the label skein.dev/host, or " + routernet.MoveRouter
			}
			return unavailable(hintPort(svc, p, "")+alternatives, "the router uses it")
		}

		// A Service that waits for a pool address also counts as an owner of its ports.
		serves := slices.Contains(held, key) && len(svc.Status.LoadBalancer.Ingress) > 0
		if owner := a.portOwner(key, self, svc); strings.HasPrefix(owner, "node ") {
			return unavailable(hintAgentPort(svc, p), "the agent uses it")
		} else if owner != "" && !serves {
			return unavailable(hintPort(svc, p, " or type: NodePort, or create an AddressPool so that each Service gets its own address"), "%s uses it", owner)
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
			return withListener(p, unavailable(hint, "%s is already listening on that port on %s", program, owner))
		}
		pods, err := a.podPorts()
		if err != nil {
			return err
		}
		if owner := pods[key]; owner != "" {
			return unavailable(hintPort(svc, p, " or a different hostPort"), "%s uses it as a hostPort", owner)
		}
	}
	return nil
}

// pools maps the addresses of all AddressPools to the pools' names. It includes the pools of the
// current transaction, so that one file can hold a pool and the Services that use it.
func (a *Allocator) pools() (map[netip.Addr]string, error) {
	return PoolAddresses(a.store(), a.applied)
}

// PoolAddresses maps the addresses of all AddressPools to the pools' names. The applied pools replace
// their stored versions.
func PoolAddresses(stored *state.Store, applied []*object.AddressPool) (map[netip.Addr]string, error) {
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

// PoolsIn returns the AddressPools among manifests.
func PoolsIn(manifests []manifest.Manifest) []*object.AddressPool {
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
func (a *Allocator) requests(svc *corev1.Service, addr string) bool {
	return slices.Contains(a.allocated.held[object.KeyOf(svc)].keys, externalKey(addr))
}

// checkPooled rejects a new request for a pool address that another Service uses. Any number of
// Services may request an address outside the pools. The leader assigns only pool addresses, so
// these Services wait, and the oldest gets the address once a pool contains it.
func (a *Allocator) checkPooled(svc *corev1.Service, self string, pools map[netip.Addr]string) error {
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
			return reject.WithField(path, reject.Errorf(reject.Refused, "request a different address, or omit the field to have one assigned", "address %s is already used by %s; nothing was changed", text, owner))
		}
		a.pending[externalKey(text)] = self
	}
	return nil
}

// program returns the name of the process that listens on a port of a node.
func (a *Allocator) program(node string, p *corev1.ServicePort) string {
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
func (a *Allocator) podPorts() (map[string]string, error) {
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
					out[PortKey(p.HostPort, cmp.Or(p.Protocol, corev1.ProtocolTCP))] = "pod " + row.Key.Namespace + "/" + row.Key.Name
				}
			}
		}
	}
	a.hostPorts = out
	return out, nil
}
