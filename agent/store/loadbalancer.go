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

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// programKey is that of a port at which a program of some node listens.
func programKey(port int32, p corev1.Protocol) string { return "program " + portKey(port, p) }

// hintPort names the line to change for another port of the nodes, and or what else helps.
func hintPort(svc *corev1.Service, p *corev1.ServicePort, or string) string {
	if networking.ComposePorts(svc) {
		return fmt.Sprintf("publish another port of the nodes in the Compose file: \"PORT:%s\" instead of \"%d:%s\"", p.TargetPort.String(), p.Port, p.TargetPort.String())
	}
	return "write another port" + or
}

// awaitedKey is that of a port that a Service waits for: who comes later waits, too.
func awaitedKey(port string) string { return "awaited " + port }

// hasPort returns who has a port of the nodes, or came first to wait for it, "" if it is free for a Service.
func (a *serviceIPs) hasPort(key, me string, svc *corev1.Service) string {
	if who := a.owner(key, me); who != "" || slices.Contains(a.allocated.held[object.KeyOf(svc)].keys, key) {
		return who
	}
	return a.owner(awaitedKey(key), me)
}

// awaitPorts has a Service wait for ports that another has, unless it is reached from outside already: a
// change must not end that. It answers whether it waits.
func (a *serviceIPs) awaitPorts(svc *corev1.Service, me string) bool {
	if !a.turns || networking.ComposePorts(svc) || len(svc.Status.LoadBalancer.Ingress) > 0 {
		return false
	}
	why := ""
	for i := range svc.Spec.Ports {
		key := portKey(svc.Spec.Ports[i].Port, svc.Spec.Ports[i].Protocol)
		who := a.hasPort(key, me, svc)
		if strings.HasPrefix(who, "node ") {
			return false
		}
		if who != "" && why == "" {
			why = fmt.Sprintf("%s has port %s of every node", who, key)
		}
	}
	if why == "" {
		return false
	}
	for i := range svc.Spec.Ports {
		a.pending[awaitedKey(portKey(svc.Spec.Ports[i].Port, svc.Spec.Ports[i].Protocol))] = me
	}
	networking.AwaitPorts(svc, why, metav1.Time{Time: a.now().UTC().Truncate(time.Second)})
	return true
}

// openPorts takes the ports of a Service of type LoadBalancer on every node, and refuses those
// that somebody else has there. What the Service has already it keeps, whoever came later.
func (a *serviceIPs) openPorts(svc *corev1.Service, me string) error {
	if a.awaitPorts(svc, me) {
		return nil
	}
	had := a.allocated.held[object.KeyOf(svc)].keys
	for i := range svc.Spec.Ports {
		p := &svc.Spec.Ports[i]
		key := portKey(p.Port, p.Protocol)
		refuse := func(hint, format string, args ...any) error {
			return in(fmt.Sprintf("spec.ports[%d].port", i), errorf(Refused, hint, "the port %s of every node is %s; nothing was changed", key, fmt.Sprintf(format, args...)))
		}
		if who := a.hasPort(key, me, svc); strings.HasPrefix(who, "node ") {
			return refuse(hintPort(svc, p, ""), "that of the agent")
		} else if who != "" {
			return refuse(hintPort(svc, p, ", or type: NodePort; with an AddressPool each Service has all ports of an address of its own"), "%s's", who)
		}
		a.pending[key] = me
		if slices.Contains(had, key) {
			continue
		}
		if who := a.allocated.owner(programKey(p.Port, p.Protocol), me); who != "" {
			program, end := a.program(who, p), "end that program"
			if strings.HasPrefix(program, "pod ") { // it has the network of its node
				end = "delete that Pod"
			}
			return refuse(hintPort(svc, p, "")+", or "+end+"; with the label "+corev1.LabelNodeExcludeBalancers+" a node is left out",
				"wanted, and %s listens there on %s", program, who)
		}
		pods, err := a.podPorts()
		if err != nil {
			return err
		}
		if who := pods[key]; who != "" {
			return refuse(hintPort(svc, p, ", or another hostPort"), "wanted, and %s has it as its hostPort", who)
		}
	}
	return nil
}

// pools maps the addresses of all AddressPools to the pools' names. It includes the pools of the
// current transaction, so that one file can hold a pool and the Services that use it.
func (a *serviceIPs) pools() (map[netip.Addr]string, error) {
	pools := slices.Clone(a.applied)
	for _, row := range a.store().List(object.KindAddressPool, "", "") {
		if slices.ContainsFunc(a.applied, func(p *object.AddressPool) bool { return p.Name == row.Key.Name }) {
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
		if p, is := manifests[i].Object.(*object.AddressPool); is {
			out = append(out, p)
		}
	}
	return out
}

// checkPooled refuses addresses that are of no AddressPool, or that another Service has.
func (a *serviceIPs) checkPooled(svc *corev1.Service, me string, pools map[netip.Addr]string) error {
	had := a.allocated.held[object.KeyOf(svc)].keys
	for _, addr := range networking.PoolWants(svc) {
		text := addr.String()
		path := "spec.externalIPs"
		if text == svc.Spec.LoadBalancerIP {
			path = "spec.loadBalancerIP"
		}
		if who := a.owner(text, me); who != "" {
			return in(path, errorf(Refused, "name another address, or none", "the address %s is %s's; nothing was changed", text, who))
		}
		if pools[addr] == "" && !slices.Contains(had, text) {
			return in(path, errorf(Refused, "an administrator offers addresses by an AddressPool; see \"skein get addresspools\"",
				"the address %s is in no AddressPool; nothing was changed", text))
		}
		a.pending[text] = me
	}
	return nil
}

// program names what listens at a port of a node.
func (a *serviceIPs) program(node string, p *corev1.ServicePort) string {
	row, there := a.store().Get(state.Key{Kind: object.KindNode, Name: strings.TrimPrefix(node, "node ")})
	if !there {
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

// podPorts are the ports of nodes that Pods have, each with the name of one of them.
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

// tellOpen says which ports become open to everybody, where: people take a firewall of their nodes
// for one that is asked.
func (s *Store) tellOpen(set *applySet, i int) ([]string, error) {
	svc, is := set.out.Objects[i].(*corev1.Service)
	if !is || set.out.Results[i].Action == manifest.Unchanged || !networking.Balanced(svc) {
		return nil, nil
	}
	if c := meta.FindStatusCondition(svc.Status.Conditions, networking.ServiceAwaitsPorts); c != nil {
		return []string{fmt.Sprintf("service %q waits for its address: %s; write another port, or type: NodePort; with an AddressPool each Service has all ports of an address of its own", svc.Name, c.Message)}, nil
	}
	if len(svc.Spec.LoadBalancerSourceRanges) > 0 {
		return nil, nil
	}
	var ports []string
	for _, p := range svc.Spec.Ports {
		ports = append(ports, portKey(p.Port, p.Protocol))
	}
	where := "every node"
	if svc.Spec.LoadBalancerIP != "" {
		where = svc.Spec.LoadBalancerIP
	} else if !networking.OnNodes(svc, len(s.state().List(object.KindAddressPool, "", "")) > 0) {
		where = "its address of the AddressPool"
	}
	limit := "spec.loadBalancerSourceRanges limits that"
	if p := svc.Spec.Ports[0]; networking.ComposePorts(svc) {
		limit = fmt.Sprintf("\"127.0.0.1:%d:%s\" in the Compose file opens it to the service's own node alone", p.Port, p.TargetPort.String())
	}
	return []string{fmt.Sprintf("service %q opens %s of %s to everybody, whatever the nodes' firewalls say; %s",
		svc.Name, strings.Join(ports, ", "), where, limit)}, nil
}
