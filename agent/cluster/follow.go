package cluster

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// askPatience is how long one voter may take to say who leads.
const askPatience = time.Second

// Source finds a node to follow: the leader, else this node's own copy if it
// votes and has heard a leader since it started, else any voter like that.
func (c *Cluster) Source(ctx context.Context) (consensus.Source, error) {
	leader := c.raft.Leader()
	in, votes := c.Member()
	switch {
	case leader == c.name:
		return consensus.Led{Source: c.raft.Store()}, nil
	case leader != "":
		return consensus.Led{Source: remote{client: c.Client(leader), node: leader}}, nil
	case in && votes && c.raft.CaughtUp():
		return c.raft.Store(), nil
	}
	leader, last, err := c.inquire(ctx)
	if err != nil {
		return nil, err
	}
	if leader != "" {
		return consensus.Led{Source: remote{client: c.Client(leader), node: leader}}, nil
	}
	if last == "" {
		return nil, ErrNoLeader
	}
	return remote{client: c.Client(last), node: last}, nil // no leader: its copy is the best there is
}

// known lists the other nodes that vote as far as this one was told or has it in
// its log, sorted.
func (c *Cluster) known() []string {
	names := c.view.names()
	members, _, _ := c.raft.Members() // none, if it never was one
	for _, m := range members {
		if m.Voter {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == c.name })
}

// inquire asks one voter after the other who leads, and returns the last that
// answered where none knows.
func (c *Cluster) inquire(ctx context.Context) (leader, last string, err error) {
	for _, name := range c.known() {
		ask, cancel := context.WithTimeout(ctx, askPatience)
		answer, err := c.Client(name).Leader(ask, &skeinv1.LeaderRequest{})
		cancel()
		if err != nil {
			if ctx.Err() != nil {
				return "", "", ctx.Err()
			}
			c.log.Debug("a voter does not answer", "node", name, "err", err)
			continue
		}
		if leader := c.view.heard(c.name, answer.GetLeader(), peerAddrs(answer.GetVoters())); leader != "" {
			return leader, name, nil
		}
		last = name
	}
	c.view.told("", nil)
	return "", last, nil
}

// remote is another agent's store as something to follow.
type remote struct {
	client skeinv1connect.PeerServiceClient
	node   string
}

// Follow streams from the other agent. A voter of an older build refuses kinds that it does not
// know. While it is in the cluster there are none of them.
func (r remote) Follow(ctx context.Context, since uint64, epoch string, sels []state.Selector) iter.Seq2[state.Batch, error] {
	return func(yield func(state.Batch, error) bool) {
		for i := 0; ; i++ {
			heard := i == len(newerKinds)
			for b, err := range r.follow(ctx, since, epoch, sels) {
				if !heard && connect.CodeOf(err) == connect.CodePermissionDenied {
					break
				}
				heard = true
				if !yield(b, err) {
					return
				}
			}
			if heard {
				return
			}
			sels = slices.DeleteFunc(slices.Clone(sels), func(s state.Selector) bool { return slices.Contains(newerKinds[i], s.Kind) })
		}
	}
}

// networkKinds are those that make the network, as the first builds with one know them.
var networkKinds = []string{object.KindService, object.KindEndpointSlice, object.KindResolvedNetworkPolicy}

// newerKinds are left out of what is asked for, the newest first, until the other agent knows the
// rest.
var newerKinds = [][]string{{object.KindVolumeAssignment}, {object.KindAddressPool}, networkKinds}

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
			if !yield(batch(msg), nil) {
				return
			}
		}
	}
}

// batch reads one frame of a stream.
func batch(msg *skeinv1.FollowResponse) state.Batch {
	b := state.Batch{Index: msg.GetIndex(), Reset: msg.GetReset_(), More: msg.GetMore(), StoreID: msg.GetEpoch()}
	for _, o := range msg.GetPuts() {
		b.Puts = append(b.Puts, state.RowOf(o))
	}
	for _, k := range msg.GetDeletes() {
		b.Deletes = append(b.Deletes, state.KeyOf(k))
	}
	return b
}

// ErrNoLeader says that there is no node to call or to follow.
var ErrNoLeader = errors.New("nobody to follow: no leader, and no voter is known")
