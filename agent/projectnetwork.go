package agent

import (
	"strings"

	"github.com/skein-dev/skein/agent/network/dataplane"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// projectPlane exposes the data plane to the API's ProjectNetworkPeerService.
type projectPlane struct{ *dataplane.DataPlane }

func (p projectPlane) ForeignConnections(namespace string) ([]*skeinv1.ForeignConnection, error) {
	list, err := p.DataPlane.ForeignConnections(namespace)
	return foreignConnections(list), err
}

func foreignConnections(list []dataplane.ForeignConnection) []*skeinv1.ForeignConnection {
	var out []*skeinv1.ForeignConnection
	for _, c := range list {
		out = append(out, &skeinv1.ForeignConnection{
			Namespace: c.Namespace, Service: c.Service, Protocol: strings.ToUpper(c.Protocol.String()), Port: int32(c.Port),
			ClientAddress: c.Client.String(), ClientNamespace: c.ClientNamespace, ClientName: c.ClientName, Refused: c.Refused,
		})
	}
	return out
}
