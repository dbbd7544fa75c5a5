package cluster

import (
	"context"
	"math/rand/v2"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Bounds of the backoff between attempts to stream from a voter.
const (
	sourceRetry    = 100 * time.Millisecond
	sourceMaxRetry = 5 * time.Second
)

// A voterStream streams from a voter, which may be this node, until the stream ends. It reports
// whether the initial sync completed.
type voterStream func(ctx context.Context, voter string) (synced bool, err error)

// followVoter runs stream repeatedly until ctx is done. It prefers the leader to other voters.
func (c *Cluster) followVoter(ctx context.Context, name string, stream voterStream) {
	retry := sourceRetry
	for ctx.Err() == nil {
		leaderChanged := c.LeaderChanged() // subscribe first, so that no change is missed
		synced, err := c.streamFromVoter(ctx, stream)
		if synced {
			retry = sourceRetry
		}
		c.log.DebugContext(ctx, "stream from voter ended", "stream", name, "err", err, "retry", retry)
		timer := time.NewTimer(retry/2 + rand.N(retry/2))
		select {
		case <-ctx.Done():
		case <-leaderChanged:
			retry = sourceRetry
		case <-timer.C:
			retry = min(2*retry, sourceMaxRetry)
		}
		timer.Stop()
	}
}

// streamFromVoter selects a voter and runs stream until it ends or the leader changes.
func (c *Cluster) streamFromVoter(ctx context.Context, stream voterStream) (synced bool, err error) {
	voter := c.Leader()
	ctx, cancel := c.leaderContext(ctx, voter)
	defer cancel()
	member, isVoter := c.Member()
	switch {
	case voter != "":
	case member && isVoter && c.raft.CaughtUp():
		voter = c.name
	default:
		if _, voter, err = c.findLeader(ctx); err != nil {
			return false, err
		}
		if voter == "" {
			return false, ErrNoLeader
		}
	}
	return stream(ctx, voter)
}

// receiveAll passes a stream's messages to deliver until either fails, and closes the stream.
func receiveAll[T any](stream interface {
	Receive() (T, error)
	Close() error
}, deliver func(T) error,
) error {
	defer func() { _ = stream.Close() }() // the stream has ended or is no longer needed
	for {
		msg, err := stream.Receive()
		if err == nil {
			err = deliver(msg)
		}
		if err != nil {
			return err
		}
	}
}

// FollowRouterSecrets calls handle with updates to the Secrets that Sites and TLSCertificates
// reference, until ctx is done. An error from handle restarts the stream.
func (c *Cluster) FollowRouterSecrets(ctx context.Context, handle func(*skeinv1.RouterSecretsResponse) error) {
	c.followVoter(ctx, "router Secrets", func(ctx context.Context, voter string) (synced bool, err error) {
		deliver := func(msg *skeinv1.RouterSecretsResponse) error {
			err := handle(msg)
			synced = synced || err == nil && !msg.GetMore()
			return err
		}
		if voter == c.name {
			err := c.duties.SendRouterSecrets(ctx, deliver)
			return synced, err
		}
		stream, err := c.Router(voter).RouterSecrets(ctx, &skeinv1.RouterSecretsRequest{})
		if err != nil {
			return false, err
		}
		err = receiveAll(stream, deliver)
		return synced, err
	})
}
