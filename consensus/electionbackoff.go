package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

// heartbeatSlowdown is the factor by which a leader's heartbeats are slower than raft's default. By
// default, raft waits one to two tenths of the timeout between heartbeats, or 30-60 ms for a 300 ms
// timeout. Each heartbeat wakes otherwise idle processes, and those wakeups account for most of an
// idle cluster's CPU use. At 75-150 ms, a follower still receives two heartbeats within its
// shortest timeout.
const (
	heartbeatSlowdown = 2.5
	// maxLeaderTimeout caps the timeout from which a leader derives its heartbeat interval, because
	// a leader on a slow host may have followers with short timeouts. Raft does not allow a timeout
	// below LeaderLeaseTimeout, so that value takes precedence.
	maxLeaderTimeout = 750 * time.Millisecond
)

const (
	// More than churnElections elections within churnWindow mean that the timeouts are too short
	// for the current state of the hosts and the network.
	churnElections = 3
	churnWindow    = 30 * time.Second
	// maxTimeoutFactor is the longest timeout, as a multiple of the configured one.
	maxTimeoutFactor = 8
	// decayInterval is the time without an election after which the factor is halved.
	decayInterval = time.Minute
	// maxResumes is how often in a row a leader that has stepped down campaigns ahead of the other
	// voters. The limit lets a voter on a better host take over.
	maxResumes = 5
)

// electionBackoff scales the configured heartbeat and election timeouts. An occasional election
// leaves the timeouts unchanged. When elections keep happening, each one doubles the timeouts.
type electionBackoff struct {
	term      uint64
	recent    []time.Time // times of recent elections
	factor    int
	decayAt   time.Time // when factor is halved, unless there is another election
	stepDowns int       // times that this node has stepped down since another leader or a decay
}

// heartbeatFactor returns the factor of the time that this node waits before it campaigns. Raft's
// leader lease cannot be changed at run time, so a briefly stalled leader steps down even while its
// followers would wait for it. It then campaigns without delay, because all nodes are still
// connected to it, and a new leader would have to accept all their connections at once.
func (p *electionBackoff) heartbeatFactor() int {
	if p.stepDowns > 0 && p.stepDowns <= maxResumes {
		return 1
	}
	return p.factor
}

func newElectionBackoff(term uint64) *electionBackoff { return &electionBackoff{term: term, factor: 1} }

// observeTerm records raft's current term and reports whether the factor changed.
func (p *electionBackoff) observeTerm(now time.Time, term uint64) (changed bool) {
	if term <= p.term {
		return false
	}
	p.term = term
	p.recent = append(p.recent, now)
	for now.Sub(p.recent[0]) > churnWindow {
		p.recent = p.recent[1:]
	}
	p.decayAt = now.Add(decayInterval)
	if len(p.recent) <= churnElections || p.factor == maxTimeoutFactor {
		return false
	}
	p.factor *= 2
	return true
}

// decay halves the factor if it is time to, and reports whether it did.
func (p *electionBackoff) decay(now time.Time) (changed bool) {
	if p.factor == 1 || now.Before(p.decayAt) {
		return false
	}
	p.factor = p.factor / 2
	p.stepDowns = 0
	p.decayAt = now.Add(decayInterval)
	return true
}

// next returns the time until the next decay, or 0 if none is pending.
func (p *electionBackoff) next(now time.Time) time.Duration {
	if p.factor == 1 {
		return 0
	}
	return max(p.decayAt.Sub(now), time.Millisecond)
}

// setTimeouts sets this node's heartbeat interval if it is the leader, and otherwise its heartbeat
// and election timeouts.
func (n *Node) setTimeouts(r *raft.Raft, leading bool, backoff *electionBackoff) {
	n.reloading.Lock()
	defer n.reloading.Unlock()
	c := r.ReloadableConfig()
	c.HeartbeatTimeout = time.Duration(backoff.heartbeatFactor()) * n.cfg.HeartbeatTimeout
	c.ElectionTimeout = time.Duration(backoff.factor) * n.cfg.ElectionTimeout
	if leading {
		c.HeartbeatTimeout = max(min(time.Duration(heartbeatSlowdown*float64(n.cfg.HeartbeatTimeout)), maxLeaderTimeout), n.cfg.LeaderLeaseTimeout)
		c.ElectionTimeout = max(c.ElectionTimeout, c.HeartbeatTimeout)
	}
	if n.fenced.Load() {
		c.HeartbeatTimeout = fencedTimeout
		c.ElectionTimeout = fencedTimeout
	}
	if err := r.ReloadConfig(c); err != nil {
		n.log.Error("failed to update Raft timeouts", "err", err)
	}
}
