package cluster

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/compat"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Source returns a store for the local cache to follow. It prefers the leader's store. Without a
// leader, it uses this node's own store if this node is a voter that has been in contact with a
// leader since it started. Otherwise it uses the store of another such voter.
//
// A leader that joined while this node was away is missing from the cache, so this node rejects its
// certificate. The cache is then updated once from a voter that this node does accept.
func (c *Cluster) Source(ctx context.Context) (consensus.Source, error) {
	if c.leaderRejected.Swap(false) {
		if _, voter, err := c.findLeader(ctx); err == nil && voter != "" {
			return catchUp{remote{client: c.Client(voter), node: voter}}, nil
		}
	}
	leader := c.raft.Leader()
	member, voter := c.Member()
	switch {
	case leader == c.name:
		return consensus.LeaderSource{Source: c.raft.Store()}, nil
	case leader != "":
		return c.leaderSource(leader), nil
	case member && voter && c.raft.CaughtUp():
		return c.raft.Store(), nil
	}
	leader, last, err := c.findLeader(ctx)
	if err != nil {
		return nil, err
	}
	if leader != "" {
		return c.leaderSource(leader), nil
	}
	if last == "" {
		return nil, ErrNoLeader
	}
	return remote{client: c.Client(last), node: last}, nil // no leader; this voter's state is the best available
}

func (c *Cluster) leaderSource(leader string) consensus.Source {
	return consensus.LeaderSource{Source: remote{client: c.Client(leader), node: leader, failed: func(err error) {
		c.leaderRejected.Store(errors.Is(err, errUnknownNode) || errors.Is(err, errWrongKey))
	}}}
}

// catchUp is a source whose stream ends as soon as it has sent the current state.
type catchUp struct{ source consensus.Source }

func (c catchUp) Follow(ctx context.Context, since uint64, epoch string, sels []state.Selector) iter.Seq2[state.Batch, error] {
	return func(yield func(state.Batch, error) bool) {
		for b, err := range c.source.Follow(ctx, since, epoch, sels) {
			if !yield(b, err) || !b.More {
				return
			}
		}
	}
}

// remote is a consensus.Source backed by another agent's store.
type remote struct {
	client skeinv1connect.PeerServiceClient
	node   string
	failed func(error) // called with the error that ends a stream; may be nil
}

// Follow streams changes from the other agent. A voter of the previous release rejects a request for
// kinds that it does not know, so Follow retries without them. That is safe, because objects of those
// kinds cannot exist while that voter is in the cluster.
func (r remote) Follow(ctx context.Context, since uint64, epoch string, sels []state.Selector) iter.Seq2[state.Batch, error] {
	return func(yield func(state.Batch, error) bool) {
		for _, isLast := range []bool{false, true} {
			accepted := isLast
			for b, err := range r.follow(ctx, since, epoch, sels) {
				if !accepted && connect.CodeOf(err) == connect.CodePermissionDenied {
					break
				}

				accepted = true
				if err != nil && r.failed != nil {
					r.failed(err)
				}
				if !yield(b, err) {
					return
				}
			}
			if accepted {
				return
			}
			sels = slices.DeleteFunc(slices.Clone(sels), selectsNewKind)
		}
	}
}

// selectsNewKind reports whether a selector names a kind that the previous release lacks.
func selectsNewKind(s state.Selector) bool {
	k, known := object.KindNamed(s.Kind)
	return known && k.Since > compat.PreviousFormat
}

func (r remote) follow(ctx context.Context, since uint64, epoch string, sels []state.Selector) iter.Seq2[state.Batch, error] {
	return func(yield func(state.Batch, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		req := &skeinv1.FollowRequest{Since: since, Epoch: epoch}
		for _, s := range sels {
			req.Selectors = append(req.Selectors, &skeinv1.Selector{Kind: s.Kind, Namespace: s.Namespace, Index: s.Index})
		}
		stream, err := r.client.Follow(ctx, req)
		if err != nil {
			yield(state.Batch{}, fmt.Errorf("follow node %s: %w", r.node, err))
			return
		}
		defer func() { _ = stream.Close() }()
		for {
			msg, err := stream.Receive()
			if err != nil {
				yield(state.Batch{}, fmt.Errorf("follow node %s: %w", r.node, err))
				return
			}
			if !yield(decodeBatch(msg), nil) {
				return
			}
		}
	}
}

// decodeBatch converts one stream frame to a batch.
func decodeBatch(msg *skeinv1.FollowResponse) state.Batch {
	b := state.Batch{Index: msg.GetIndex(), Reset: msg.GetReset_(), More: msg.GetMore(), StoreID: msg.GetEpoch()}
	for _, o := range msg.GetPuts() {
		b.Puts = append(b.Puts, state.RowOf(o))
	}
	for _, k := range msg.GetDeletes() {
		b.Deletes = append(b.Deletes, state.KeyOf(k))
	}
	return b
}

// ErrNoLeader is returned when there is no node to call or follow.
var ErrNoLeader = errors.New("no leader, and no known voter to follow")
