package cluster

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Bounds of the backoff between attempts to stream ConfigMaps and Secrets from a voter.
const (
	sourceRetry    = 100 * time.Millisecond
	sourceMaxRetry = 5 * time.Second
)

// FollowPodConfig streams the ConfigMaps and Secrets that this node's Pods reference to handle. It
// reads from the leader, or else from a voter, which may be this node.
func (c *Cluster) FollowPodConfig(ctx context.Context, handle func(*skeinv1.SourcesResponse)) error {
	retry := sourceRetry
	for ctx.Err() == nil {
		leaderChanged := c.LeaderChanged() // subscribe first, so that no change is missed
		synced, err := c.streamPodConfig(ctx, handle)
		if synced {
			retry = sourceRetry
		}
		c.log.DebugContext(ctx, "ConfigMap and Secret stream ended", "err", err, "retry", retry)
		timer := time.NewTimer(retry/2 + rand.N(retry/2)) //nolint:gosec // jitter, not a secret
		select {
		case <-ctx.Done():
		case <-leaderChanged:
			retry = sourceRetry
		case <-timer.C:
			retry = min(2*retry, sourceMaxRetry)
		}
		timer.Stop()
	}
	return nil
}

// streamPodConfig streams from one voter until the stream ends or the leader changes. It reports
// whether the initial sync completed.
func (c *Cluster) streamPodConfig(ctx context.Context, handle func(*skeinv1.SourcesResponse)) (synced bool, err error) {
	leader := c.Leader()
	ctx, cancel := c.leaderContext(ctx, leader)
	defer cancel()
	deliver := func(msg *skeinv1.SourcesResponse) error {
		synced = synced || msg.GetSynced()
		handle(msg)
		return nil
	}
	member, isVoter := c.Member()
	voter := leader
	switch {
	case leader == c.name, leader == "" && member && isVoter && c.raft.CaughtUp():
		return synced, errors.Join(c.duties.SourcesOf(ctx, c.name, deliver), ctx.Err())
	case leader == "":
		if _, voter, err = c.findLeader(ctx); err != nil {
			return false, err
		}
		if voter == "" {
			return false, ErrNoLeader
		}
	}
	stream, err := c.sources(voter).Sources(ctx, &skeinv1.SourcesRequest{})
	if err != nil {
		return false, err
	}
	defer func() { _ = stream.Close() }() // the stream has ended or is no longer needed
	for {
		msg, err := stream.Receive()
		if err != nil {
			return synced, err
		}
		_ = deliver(msg) // never fails
	}
}

func (p *peers) sources(node string) skeinv1connect.SourceServiceClient {
	return skeinv1connect.NewSourceServiceClient(connect.NewClient(connecthttp.NewTransport(p.http, "http://"+node, connecthttp.WithReadMaxBytes(maxResponseBytes))))
}
