package metrics

import (
	"runtime"
	"slices"
	"time"

	"github.com/skein-dev/skein/consensus"
)

var (
	selfFamilies families

	buildInfo    = selfFamilies.gauge("skein_build_info", "Version of the agent. Always 1.", "version", "goversion")
	raftIsLeader = selfFamilies.gauge("skein_raft_is_leader", "1 while this node is the leader.")
	raftIsVoter  = selfFamilies.gauge("skein_raft_is_voter", "1 while this node is a voter.")
	raftContact  = selfFamilies.gauge("skein_raft_leader_last_contact_seconds", "Time since this Raft member was last up to date with the leader; 0 on the leader.")
	roundTrip    = selfFamilies.gauge("skein_gossip_round_trip_seconds", "Round-trip time of the last successful probe of a peer.", "peer")
	gossipPeers  = selfFamilies.gauge("skein_gossip_members", "Number of peers in each state, as seen by this node.", "state")
)

// self reports on this agent. Go runtime and process metrics come from the standard Prometheus
// collectors.
type self struct{ cfg Config }

func (c *self) collect(out *sink) {
	raft := c.cfg.Consensus
	out.emit(buildInfo, 1, c.cfg.Version, runtime.Version())
	out.emit(raftIsLeader, boolToFloat(raft.IsLeader()))
	members, _, _ := raft.Members() // empty if the node is not in a cluster
	if i := slices.IndexFunc(members, func(m consensus.Member) bool { return m.Name == c.cfg.Name }); i >= 0 {
		out.emit(raftIsVoter, boolToFloat(members[i].Voter))
		if contact := raft.Contact(); !contact.IsZero() {
			out.emit(raftContact, max(0, time.Since(contact).Seconds()))
		}
	} else {
		out.emit(raftIsVoter, 0)
	}
	states := map[string]int{}
	for _, p := range c.cfg.Peers() {
		states[p.State]++
		if p.RoundTrip > 0 {
			out.emit(roundTrip, p.RoundTrip.Seconds(), p.Name)
		}
	}
	for _, state := range memberStates {
		out.emit(gossipPeers, float64(states[state]), state)
	}
}
