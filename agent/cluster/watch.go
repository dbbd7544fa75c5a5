package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// leaderPollInterval is how often a node without a leader asks the voters whether they have one.
const leaderPollInterval = 2 * time.Second

// pollLeader asks the voters for the leader while this node knows of no leader and follows its own
// store or another voter's. The cluster may have a leader that this node cannot see. The local
// member list may be so old that this node rejects the leader or still considers itself a voter.
// This node may also have left Raft because of a disk failure and missed an election.
//
// While there is a leader, pollLeader periodically asks the leader for the list of voters. It polls
// faster while there are too few voters, because more are about to be added.
func (c *Cluster) pollLeader(ctx context.Context) error {
	timer := time.NewTimer(leaderPollInterval)
	defer timer.Stop()
	lastRefresh := time.Now()
	for {
		viewChanged := c.view.leaderChanged()
		few := c.Leader() != "" && c.fewVoters()
		timer.Reset(leaderPollInterval)
		if few && !c.gossip.Overloaded() {
			timer.Reset(fewVotersInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-viewChanged:
			continue
		case <-timer.C:
		}
		if leader := c.Leader(); leader != "" {
			if few || time.Since(lastRefresh) >= votersInterval {
				c.refreshVoters(ctx, leader)
				lastRefresh = time.Now()
			}
			continue
		}
		if leader, _, err := c.findLeader(ctx); err == nil && leader != "" {
			c.replica.Reconnect()
		}
	}
}

// fewVotersInterval is how often a node polls for the list of voters while that list is shorter
// than expected.
const fewVotersInterval = 250 * time.Millisecond

// fewVoters reports whether this node is not a Raft member and knows fewer voters than a cluster of
// this size should have.
func (c *Cluster) fewVoters() bool {
	if member, _ := c.Member(); member {
		return false
	}
	if !c.replica.Synced() {
		return true // the cluster size is not known yet
	}
	want := 1
	switch nodes := len(c.replica.Store().List(object.KindNode, "", "")); {
	case nodes >= 7:
		want = 5
	case nodes >= 3:
		want = 3
	}
	return len(c.view.names()) < want
}

// refreshVoters fetches the list of voters from the leader if this node is not a Raft member. The
// list must be polled because no stored object contains it. Without the refresh, a node would keep
// the list from when it joined, and could reach no voter once all of those had been replaced.
func (c *Cluster) refreshVoters(ctx context.Context, leader string) {
	if member, _ := c.Member(); member {
		return
	}
	resp, err := c.queryLeader(ctx, leader)
	if err == nil && resp.GetLeader() != "" {
		c.view.recordReply(c.name, resp.GetLeader(), peerAddrs(resp.GetVoters()))
	}
}

// watchLeader makes all followers reconnect when the leader changes, so that none waits for a
// connection to a dead leader to time out.
func (c *Cluster) watchLeader(ctx context.Context) error {
	// The replica is already running, and may have chosen its source before the first election. A
	// leader that is known by now therefore counts as a change.
	last := ""
	elected := ""
	for {
		changed := c.raft.LeaderChanged()
		viewChanged := c.view.leaderChanged()
		if current := c.raft.Leader(); current != elected {
			elected = current
			c.view.setRaftLeader(current)
		}
		if current := c.Leader(); current != last {
			c.log.Info("leader changed", "node", current, "before", last)
			last = current
			c.replica.Reconnect()
			c.gossip.LeaderChanged()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-viewChanged:
		}
	}
}

// minLeaderPoll is the first interval at which a node that is not a Raft member asks for a new
// leader. The interval grows by half each time, up to leaderPollInterval.
const minLeaderPoll = 100 * time.Millisecond

// watchLostLeader makes a node that is not a Raft member ask the voters for the leader while gossip
// reports the current one as down, and until they have elected the next. The node keeps its streams
// for as long as the voters name the same leader. A leader that is only slow must not have to
// serve a reconnect from every node.
func (c *Cluster) watchLostLeader(ctx context.Context) error {
	for {
		gossipChanged := c.gossip.Changed()
		viewChanged := c.view.leaderChanged()
		for interval := minLeaderPoll; c.leaderInDoubt(); interval = min(interval*3/2, leaderPollInterval) {
			if c.Leader() == "" && interval == leaderPollInterval {
				break // pollLeader continues
			}
			_, _, _ = c.findLeader(ctx) // updates the view
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(interval):
			}
		}
		if c.Leader() == "" {
			gossipChanged = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-gossipChanged:
		case <-viewChanged:
		}
	}
}

// leaderInDoubt reports whether this node is not a Raft member and lacks a leader that is up.
func (c *Cluster) leaderInDoubt() bool {
	if member, _ := c.Member(); member {
		return false
	}
	leader := c.Leader()
	return leader == "" || c.down(leader)
}

// down reports whether gossip suspects that a node has failed.
func (c *Cluster) down(name string) bool {
	alive, known := c.gossip.Alive(name)
	return known && !alive
}

// voters returns the other voters and their addresses. On a Raft member they come from the Raft
// configuration. The result is saved for the next start. It must contain only voters, because a
// starting node trusts the saved nodes to name the leader and the voters.
func (c *Cluster) voters() []identity.Peer {
	names := c.view.names()
	if member, _ := c.Member(); member {
		names = nil
		members, _, err := c.raft.Members()
		if err != nil {
			return c.id.Peers()
		}
		for _, m := range members {
			if m.Voter {
				names = append(names, m.Name)
			}
		}
	}
	var out []identity.Peer
	known := map[string]netip.AddrPort{}
	for _, name := range names {
		if addr, ok := c.Addr(name); ok && name != c.name {
			out = append(out, identity.Peer{Name: name, Addr: addr})
			known[name] = addr
		}
	}
	c.view.set(c.view.currentLeader(), known)
	return out
}

// watchPeers notifies gossip and the listener when nodes are added or removed, and saves the
// voters' addresses for the next start.
func (c *Cluster) watchPeers(ctx context.Context) error {
	watch := c.replica.Store().Changed(state.Selector{Kind: object.KindNode})
	defer watch.Close()
	timer := time.NewTimer(votersInterval)
	defer timer.Stop()
	names := ""
	saveFailed := false
	for {
		peers := c.Peers()
		slices.SortFunc(peers, func(x, y identity.Peer) int { return strings.Compare(x.Name, y.Name) })
		if current := fmt.Sprint(peers); current != names {
			names = current
			c.gossip.Refresh()
			c.recheck()
		}
		if voters := c.voters(); len(voters) > 0 { // empty while Raft is starting
			err := c.id.SetPeers(voters)
			if err != nil && !saveFailed {
				c.log.Warn("cannot save voters; retrying", "err", err)
			}
			saveFailed = err != nil
		}
		timer.Reset(votersInterval)
		select { // each pass lists all nodes, so batch bursts of changes
		case <-ctx.Done():
			return nil
		case <-time.After(time.Duration(len(peers)) * delayPerPeer):
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		case <-timer.C:
		}
	}
}

// delayPerPeer is the delay between two listings of the nodes, per node in the cluster.
const delayPerPeer = 200 * time.Microsecond

// votersInterval bounds how long it takes to notice and save a change of voters. Such a change
// modifies no object, so it must be polled for. The file is written only if the voters changed.
const votersInterval = 5 * time.Second
