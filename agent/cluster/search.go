package cluster

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// leaderQueryTimeout limits how long one voter may take to name the leader.
	leaderQueryTimeout = time.Second
	// overloadedQueryTimeout replaces it while this agent is short of CPU. Otherwise, each query
	// would begin a TLS handshake and give up before its end.
	overloadedQueryTimeout = 5 * time.Second
	// overloadedSearchDelay is the longest delay before a search of such an agent. The delay is
	// random, so that the nodes do not all connect to a new leader at once.
	overloadedSearchDelay = 4 * time.Second
	// maxQuickChanges is how many rounds in a row may find another leader before the next round is
	// delayed. An election causes at most two: to no leader, and to the new one.
	maxQuickChanges = 2
)

// leaderSearch lets the components that need a leader share one round of queries.
type leaderSearch struct {
	turn   chan struct{} // holds a token during a round
	rounds atomic.Uint64 // number of finished rounds

	// These fields are guarded by turn.
	leader, last string // result of the last round
	changes      int    // number of rounds in a row whose leader differed from the round before
}

// findLeader asks each voter in turn for the leader. It also returns the last voter that responded,
// even if none named a leader. If another call is already asking, it returns that call's result.
func (c *Cluster) findLeader(ctx context.Context) (leader, last string, err error) {
	return c.search.share(ctx, c.askVoters)
}

// share runs one round, or returns the result of the round that is running.
func (s *leaderSearch) share(
	ctx context.Context, round func(context.Context) (leader, last string, err error),
) (leader, last string, err error) {
	before := s.rounds.Load()
	select {
	case <-ctx.Done():
		return "", "", ctx.Err()
	case s.turn <- struct{}{}:
	}
	defer func() { <-s.turn }()
	if s.rounds.Load() != before {
		return s.leader, s.last, nil
	}

	// A change of the leader makes all streams reconnect, which starts another round. Voters that
	// disagree would keep this node in that loop.
	if s.changes > maxQuickChanges {
		select {
		case <-ctx.Done():
			return "", "", ctx.Err()
		case <-time.After(minLeaderPoll):
		}
	}

	leader, last, err = round(ctx)
	if err != nil {
		return "", "", err
	}

	if leader == s.leader {
		s.changes = 0
	} else {
		s.changes++
	}
	s.leader = leader
	s.last = last
	s.rounds.Add(1)
	return leader, last, nil
}

// askVoters asks the voters that are up. It waits for the others only if too few have responded to
// rule out a leader.
func (c *Cluster) askVoters(ctx context.Context) (leader, last string, err error) {
	if c.gossip.Overloaded() {
		select {
		case <-ctx.Done():
			return "", "", ctx.Err()
		case <-time.After(rand.N(overloadedSearchDelay)):
		}
	}
	var up, down []string
	for _, name := range c.knownVoters() {
		if c.down(name) {
			down = append(down, name)
		} else {
			up = append(up, name)
		}
	}
	voters := slices.Concat(up, down)
	responses := 0
	for i, name := range voters {
		if i >= len(up) && responses > len(voters)/2 {
			break
		}
		resp, err := c.queryLeader(ctx, name)
		if err != nil {
			if ctx.Err() != nil {
				return "", "", ctx.Err()
			}
			c.log.Debug("voter did not respond", "node", name, "err", err)
			continue
		}
		if leader := c.view.recordReply(c.name, resp.GetLeader(), namedVoters(name, resp)); leader != "" {
			return leader, name, nil
		}
		if resp.GetLogDamage() == "" { // otherwise it has no state to follow
			last = name
		}
		responses++
	}
	c.view.set("", nil)
	return "", last, nil
}

// namedVoters returns the voters in a node's response, or nil if they would leave the caller without
// a node to ask. A voter that is still reading its log names the voters of its last snapshot, which
// may be only the caller.
func namedVoters(from string, resp *skeinv1.LeaderResponse) map[string]netip.AddrPort {
	voters := peerAddrs(resp.GetVoters())
	_, namesItself := voters[from]
	if resp.GetLeader() == "" && !namesItself {
		return nil
	}
	return voters
}

// queryLeader asks one voter for the leader and the voters.
func (c *Cluster) queryLeader(ctx context.Context, voter string) (*skeinv1.LeaderResponse, error) {
	timeout := leaderQueryTimeout
	if c.gossip.Overloaded() {
		timeout = overloadedQueryTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return c.Client(voter).Leader(ctx, &skeinv1.LeaderRequest{})
}

// knownVoters returns the sorted names of the other voters, both those reported to this node and
// those in its Raft log. If that log is damaged and no voter is known, any node may be one.
func (c *Cluster) knownVoters() []string {
	names := c.view.names()
	members, _, _ := c.raft.Members() // empty if this node was never a Raft member
	for _, m := range members {
		if m.Voter {
			names = append(names, m.Name)
		}
	}
	if c.logDamaged && len(names) == 0 {
		for _, peer := range c.Peers() {
			names = append(names, peer.Name)
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == c.name })
}
