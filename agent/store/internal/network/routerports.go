package network

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/store/internal/addresses"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// CheckRouterHostPorts rejects a Pod or workload that adds a host port that the router uses. Nodes
// give a host port to any Pod that requests it, so nothing else protects the router's ports.
func (ru *Rules) CheckRouterHostPorts(obj object.Object, before *state.Row, set []manifest.Manifest) error {
	template, ok := object.PodTemplateOf(obj)
	if !ok {
		return nil
	}
	ports := routernet.HostPorts(template.Spec)
	if len(ports) == 0 || addresses.MovesRouter(ru.Rows(), set) {
		return nil
	}
	var kept []uint16
	if before != nil {
		old, err := object.DecodeAny(before)
		if err != nil {
			return err
		}
		previous, _ := object.PodTemplateOf(old)
		kept = routernet.HostPorts(previous.Spec)
	}
	spec := template.Spec
	eligible := func(n *corev1.Node) bool {
		return (spec.NodeName == "" || spec.NodeName == n.Name) && labels.SelectorFromSet(spec.NodeSelector).Matches(labels.Set(n.Labels))
	}
	for _, port := range ports {
		if !slices.Contains(kept, port) && routernet.Holds(ru.Rows(), port, eligible) {
			return reject.Errorf(reject.Refused, "use a different host port"+addresses.RouterAlternatives,
				"%s/%s cannot use host port %d/TCP: the router uses it%s", object.KindOf(obj).Singular, obj.GetName(), port, reject.NothingChanged)
		}
	}
	return nil
}

// WarnRouterPorts warns, once per set, if the router cannot get a port that the set's Ingresses
// need.
func (ru *Rules) WarnRouterPorts(set *request.Set) {
	at := slices.IndexFunc(set.Out.Results, func(r request.Result) bool { return r.Key.Kind == object.KindIngress })
	if at < 0 || addresses.MovesRouter(ru.Rows(), set.Manifests) {
		return
	}
	if routernet.OffNodes(ru.Rows()) {
		return
	}
	// The Services in the set replace their stored versions.
	conflicts := routernet.Conflicts(ru.Rows())
	pools := len(ru.Rows().List(object.KindAddressPool, "", ""))+len(addresses.PoolsIn(set.Manifests)) > 0
	for _, obj := range set.Out.Objects {
		if svc, ok := obj.(*corev1.Service); ok && !networking.AwaitsPorts(svc) {
			conflicts = slices.DeleteFunc(conflicts, func(c routernet.Conflict) bool {
				return len(c.Nodes) == 0 && c.Owner == svc.Namespace+"/"+svc.Name
			})
			conflicts = append(conflicts, routernet.ServiceConflicts(svc, pools)...)
		}
	}
	const maxWarnings = 4
	r := &set.Out.Results[at]
	for _, c := range conflicts[:min(len(conflicts), maxWarnings)] {
		r.Warnings = append(r.Warnings, c.String())
	}
	if n := len(conflicts) - maxWarnings; n > 0 {
		r.Warnings = append(r.Warnings, fmt.Sprintf(`the router has %d more port conflicts; run "skein status" to list them`, n))
	}
}
