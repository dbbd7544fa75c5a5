package cluster

import (
	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Volumes returns a client for the volume replication service on node.
func (p *peers) Volumes(node string) skeinv1connect.VolumePeerServiceClient {
	return skeinv1connect.NewVolumePeerServiceClient(connect.NewClient(
		connecthttp.NewTransport(p.http, "http://"+node, connecthttp.WithReadMaxBytes(maxResponseBytes))))
}
