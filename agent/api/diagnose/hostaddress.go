package diagnose

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/consensus/state"
)

// closedPort describes a port of p that belongs on another node, on which no Pod opens that port, and
// returns that node. It returns "" if there is no such port.
func (dg *Diagnoser) closedPort(p *corev1.Pod) (reason string, owner *corev1.Node) {
	if p.Spec.NodeName == "" || p.DeletionTimestamp != nil || core.PodFinished(p) {
		return "", nil
	}

	for _, port := range podspec.PortsWithAddress(&p.Spec) {
		owner := dg.ownerOf(p, port.Addr())
		if owner == nil || owner.Name == p.Spec.NodeName || dg.opens(owner.Name, port) {
			continue
		}

		format := "%s does not answer, because the address belongs to node %s and the Pod is on %s"
		if port.Addr().IsLoopback() {
			format = "%s does not answer on node %s, where it did in Docker, because the Pod is on %s"
		}
		return fmt.Sprintf(format, port, owner.Name, p.Spec.NodeName) + "; restart the Pod when it can run on " + owner.Name, owner
	}
	return "", nil
}

// ownerOf returns the node on which clients expect a Pod's ports with an address, or nil.
func (dg *Diagnoser) ownerOf(p *corev1.Pod, addr netip.Addr) *corev1.Node {
	if addr.IsLoopback() {
		return dg.originOf(p)
	}
	if owners := dg.nodesWith(addr); len(owners) == 1 {
		return owners[0]
	}
	return nil
}

// originOf returns the node that a Compose service prefers because it has moved there from Docker, or nil.
// No other Compose service prefers a node.
func (dg *Diagnoser) originOf(p *corev1.Pod) *corev1.Node {
	affinity := p.Spec.Affinity
	if affinity == nil || affinity.NodeAffinity == nil || !isComposeService(p) {
		return nil
	}

	for _, term := range affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
		for _, e := range term.Preference.MatchExpressions {
			if e.Key != corev1.LabelHostname || len(e.Values) != 1 {
				continue
			}
			if row, exists := dg.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: e.Values[0]}); exists {
				node, _ := object.Shared[corev1.Node](row) // nil after an error, which other checks report
				return node
			}
		}
	}
	return nil
}

// nodesWith returns the nodes that have an address.
func (dg *Diagnoser) nodesWith(addr netip.Addr) (nodes []*corev1.Node) {
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		if n, err := object.Shared[corev1.Node](row); err == nil && slices.Contains(networking.OwnAddresses(n), addr) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// opens reports whether a Pod on a node binds the port.
func (dg *Diagnoser) opens(node string, port netip.AddrPort) bool {
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPod, "", object.NodeIndex(node)) {
		p, err := object.Shared[corev1.Pod](row)
		if err == nil && p.DeletionTimestamp == nil && !core.PodFinished(p) && slices.Contains(podspec.PortsWithAddress(&p.Spec), port) {
			return true
		}
	}
	return false
}

// failIfPortClosed turns a successful wait into a failure if one of the Pods has a closed port. It
// does not while the address's node is lost, so that users can still deploy during a failover.
func (dg *Diagnoser) failIfPortClosed(s *Progress, pods []*corev1.Pod) {
	if !s.Done || s.ExitCode != 0 {
		return
	}
	for _, p := range pods {
		if reason, owner := dg.closedPort(p); reason != "" && !core.NodeLost(owner) {
			s.ExitCode = backend.ExitPending
			s.Error = "pod/" + p.Name + ": " + reason
			s.Hint = `to see why the Pod is on that node, run "skein explain pod/` + p.Name + backend.NamespaceFlag(p.Namespace) + `"`
			return
		}
	}
}

// explainClosedPorts adds a finding if a Pod, or one of a workload's Pods, has a closed port.
func (f *facts) explainClosedPorts(e *printer.Explanation, obj object.Object) {
	if template, ok := object.PodTemplateOf(obj); !ok || len(podspec.PortsWithAddress(template.Spec)) == 0 {
		return
	}
	var pods []*corev1.Pod
	if p, ok := obj.(*corev1.Pod); ok {
		pods = append(pods, p)
	} else {
		pods = f.Pods(obj)
	}
	for _, p := range pods {
		if reason, _ := f.closedPort(p); reason != "" {
			e.Add("port-closed", e.Now, "A port of pod/"+p.Name+" is closed", reason)
			return
		}
	}
}
