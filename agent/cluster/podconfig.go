package cluster

import (
	"context"
	"errors"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// FollowPodConfig calls handle with updates to the ConfigMaps and Secrets that this node's Pods
// reference, until ctx is done.
func (c *Cluster) FollowPodConfig(ctx context.Context, handle func(*skeinv1.SourcesResponse)) error {
	c.followVoter(ctx, "Pod configuration", func(ctx context.Context, voter string) (synced bool, err error) {
		deliver := func(msg *skeinv1.SourcesResponse) error {
			synced = synced || msg.GetSynced()
			handle(msg)
			return nil
		}
		if voter == c.name {
			err := c.duties.SourcesOf(ctx, c.name, deliver)
			return synced, errors.Join(err, ctx.Err())
		}
		stream, err := c.sources(voter).Sources(ctx, &skeinv1.SourcesRequest{})
		if err != nil {
			return false, err
		}
		err = receiveAll(stream, deliver)
		return synced, err
	})
	return nil
}

func (p *peers) sources(node string) skeinv1connect.SourceServiceClient {
	return skeinv1connect.NewSourceServiceClient(connect.NewClient(connecthttp.NewTransport(p.http, "http://"+node, connecthttp.WithReadMaxBytes(maxResponseBytes))))
}
