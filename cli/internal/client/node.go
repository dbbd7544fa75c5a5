package client

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// nodeTimeout limits the wait for a node that this computer may have no route to.
const nodeTimeout = 1500 * time.Millisecond

// ViaNode returns a connection to one node of the cluster, given the HOST:PORT addresses of its API.
// It returns c if none of them answers, or if the user has restricted the servers. As on any connection,
// the server must prove that it belongs to the cluster before it receives the token.
func (c *Cluster) ViaNode(ctx context.Context, addresses []string) *Cluster {
	addresses = usable(addresses)
	if !c.target.Learns() || len(addresses) == 0 {
		return c
	}

	target := Target{ClientContext: proto.CloneOf(c.target.ClientContext), Dial: c.target.Dial}
	for _, address := range addresses {
		target.Only = append(target.Only, "https://"+address)
	}
	target.Server = target.Only[0]
	node, err := c.redial(target)
	if err != nil {
		return c
	}

	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	if _, err := node.Version(ctx, &skeinv1.VersionRequest{}); err != nil {
		return c
	}
	return node
}
