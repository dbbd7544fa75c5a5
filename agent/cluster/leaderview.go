package cluster

import (
	"maps"
	"net/netip"
	"slices"
	"sync"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// leaderView caches the leader and the voters' addresses on a non-voter, as last reported by a
// voter. The first report is part of the join response.
type leaderView struct {
	mu      sync.Mutex
	leader  string
	changed chan struct{} // closed when leader changes
	voters  map[string]netip.AddrPort
	// removed is set if a voter that has a leader does not list this node as a voter. The local log
	// may disagree if this node was offline when it lost its vote.
	removed    bool
	following  bool          // the local Raft instance has a leader
	anyChanged chan struct{} // closed when the leader may have changed, from any source
}

func newLeaderView() *leaderView {
	return &leaderView{changed: make(chan struct{}), anyChanged: make(chan struct{})}
}

// changes returns a channel that is closed when the leader may have changed, in this view or in
// Raft. Call it before reading the leader.
func (v *leaderView) changes() <-chan struct{} {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.anyChanged
}

// notify must be called with mu held.
func (v *leaderView) notify() {
	close(v.anyChanged)
	v.anyChanged = make(chan struct{})
}

// setRaftLeader records the leader that the local Raft instance reports. A node that has a Raft
// leader is a member.
func (v *leaderView) setRaftLeader(leader string) {
	v.set(leader, nil)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.following = leader != ""
	if v.following {
		v.removed = false
	}
	v.notify()
}

func (v *leaderView) isRemoved() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.removed
}

// recordReply records a voter's reply to a leader query and returns the leader, or "" if there is
// none. A reply that names this node as the leader is stale, because the leader never sends such a
// query.
func (v *leaderView) recordReply(self, leader string, voters map[string]netip.AddrPort) string {
	if leader == self {
		leader = ""
	}
	if leader != "" {
		v.set(leader, voters)
	} else {
		v.set(v.currentLeader(), voters) // keep the leader: a change makes all followers reconnect
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	// A voter without a leader may be out of date too. A node that follows a leader may be about to get
	// its vote, and does not ask again afterward.
	if leader != "" && !v.following {
		wasRemoved := v.removed
		_, isVoter := voters[self]
		v.removed = !isVoter
		if v.removed != wasRemoved {
			v.notify()
		}
	}
	return leader
}

func (v *leaderView) currentLeader() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.leader
}

// leaderChanged returns a channel that is closed when the result of currentLeader changes. Call it
// before calling currentLeader.
func (v *leaderView) leaderChanged() <-chan struct{} {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.changed
}

func (v *leaderView) isVoter(name string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	_, ok := v.voters[name]
	return ok
}

func (v *leaderView) addr(name string) (netip.AddrPort, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	addr, ok := v.voters[name]
	return addr, ok
}

func (v *leaderView) names() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Sorted(maps.Keys(v.voters))
}

// set records the leader and, unless voters is empty, the voters.
func (v *leaderView) set(leader string, voters map[string]netip.AddrPort) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.leader != leader {
		v.leader = leader
		close(v.changed)
		v.changed = make(chan struct{})
		v.notify()
	}
	if len(voters) > 0 {
		v.voters = voters
	}
}

func peerAddrs(list []*skeinv1.Peer) map[string]netip.AddrPort {
	out := map[string]netip.AddrPort{}
	for _, p := range list {
		if addr, err := netip.ParseAddrPort(p.GetAddr()); err == nil {
			out[p.GetName()] = addr
		}
	}
	return out
}
