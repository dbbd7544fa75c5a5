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
)

// closedPort describes a port of p that is bound to the address of another node, on which no Pod
// opens that port, and returns that node. It returns "" if there is no such port.
func (dg *Diagnoser) closedPort(p *corev1.Pod) (reason string, owner *corev1.Node) {
	if p.Spec.NodeName == "" || p.DeletionTimestamp != nil || core.PodFinished(p) {
		return "", nil
	}
	for _, port := range podspec.BoundPorts(&p.Spec) {
		owners := dg.nodesWith(port.Addr())
		if len(owners) == 1 && owners[0].Name != p.Spec.NodeName && !dg.opens(owners[0].Name, port) {
			return fmt.Sprintf("%s does not answer, because the address belongs to node %s and the Pod is on %s; "+
				"restart the Pod when it can run on %[2]s", port, owners[0].Name, p.Spec.NodeName), owners[0]
		}
	}
	return "", nil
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
		if err == nil && p.DeletionTimestamp == nil && !core.PodFinished(p) && slices.Contains(podspec.BoundPorts(&p.Spec), port) {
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
	if template, ok := object.PodTemplateOf(obj); !ok || len(podspec.BoundPorts(template.Spec)) == 0 {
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
