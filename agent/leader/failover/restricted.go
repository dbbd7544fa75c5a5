package failover

import (
	"fmt"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// describeRestrictedPorts describes the published ports that open only on the failed node.
func (p *predictor) describeRestrictedPorts(node string) (out []*skeinv1.AddressFailover) {
	for _, row := range p.Store.List(object.KindProjectNetwork, "", "") {
		project, err := object.ProjectNetworkOf(p.Store, row.Key.Namespace)
		if err != nil || project == nil {
			continue // status reports an invalid object
		}
		origin := project.Spec.Origin
		if origin == nil || origin.Node != node {
			continue
		}

		for _, port := range origin.RestrictedPorts {
			out = append(out, &skeinv1.AddressFailover{
				Address: fmt.Sprintf("%s:%d", node, port.Number),
				Problem: true,
				Summary: "project " + project.Namespace + " publishes this port on no other node, because this node's firewall restricts it",
				Fix: fmt.Sprintf(`restrict it in the other nodes' firewalls, and remove it from restrictedPorts with "skein edit projectnetwork project -n %s"`,
					project.Namespace),
			})
		}
	}
	return out
}
