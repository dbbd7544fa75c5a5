package autopilot

import (
	"cmp"
	"slices"
	"time"

	"github.com/skein-dev/skein/consensus"
)

// Timeouts and thresholds for membership changes.
const (
	// deadVoterTimeout is how long a voter may be down before it is replaced. It outlasts the reboot
	// of a virtual machine.
	deadVoterTimeout = 45 * time.Second

	spareMinUptime    = 5 * time.Second // how long a spare must be healthy before it replaces a voter
	deadMemberTimeout = 24 * time.Hour  // how long a nonvoter may be unreachable before it is removed
	maxPromotionLag   = 1000            // maximum lag, in log entries, for promotion
	pollInterval      = 100 * time.Millisecond
	contactTimeout    = time.Second // the leader contacts members several times a second
)

// A candidate is a node as the voter plan sees it.
type candidate struct {
	name       string
	zone       string
	ineligible bool // not eligible to vote
	alive      bool
	since      time.Duration // time since alive last changed
	earlier    time.Duration // how much longer that state has lasted under other leaders or for other reasons
	load       float64
	caughtUp   bool // it responds, and its log is close to the leader's
	// inContact is set if Raft has heard from the node recently. alive comes from gossip, which may
	// be slower to notice that a node is back.
	inContact bool
	// oldMembers is set if its log lacks the latest membership. A node that has replaced a damaged
	// log refuses to vote until then.
	oldMembers bool
}

// A membership is the input to the voter plan.
type membership struct {
	self       string
	members    []consensus.Member
	candidates map[string]candidate // enrolled nodes, by name
}

// A memberChange is a single membership change. The membership is read again after each one.
type memberChange struct {
	kind   changeKind
	name   string
	old    string // the voter that name replaces
	reason string
}

type changeKind int

const (
	noChange           changeKind = iota // nothing to do, or waiting
	addNonvoter                          // prepare a node and add it as a nonvoter
	promote                              // make a member a voter
	demote                               // make a voter a nonvoter
	replaceVoter                         // promote a member, and then demote a dead voter
	removeMember                         // remove a member
	transferLeadership                   // transfer leadership to name
)

func (k changeKind) String() string {
	return [...]string{"none", "add", "promote", "demote", "replace a voter with", "remove", "transfer leadership to"}[k]
}

// maxVoters is the number of voters in a large cluster.
const maxVoters = 5

// desiredVoters returns the number of voters for a cluster of n nodes. It is always odd, and is
// limited by the number of eligible nodes.
func desiredVoters(n, eligible int) int {
	want := maxVoters
	switch {
	case n < 3:
		want = 1
	case n < 7:
		want = 3
	}
	if eligible < want {
		want = eligible - 1 + eligible%2
	}
	return max(want, 1)
}

// next returns the next change, or the delay after which to plan again. A zero delay means that no
// retry is needed until something changes.
func (a membership) next() (memberChange, time.Duration) {
	v := a.Plan()
	for _, step := range []func(*voterPlan) (memberChange, time.Duration){
		(*voterPlan).removeUnknown, (*voterPlan).stepDown, (*voterPlan).shrink, (*voterPlan).grow, (*voterPlan).replace, (*voterPlan).spread, (*voterPlan).removeNonvoters,
	} {
		m, delay := step(v)
		promotes := m.kind == promote || m.kind == replaceVoter
		if promotes && a.candidates[m.name].oldMembers {
			return memberChange{}, pollInterval
		}
		if m.kind != noChange || delay > 0 {
			return m, delay
		}
	}
	return memberChange{}, v.requeueAfter
}

// graceLeft returns how long a dead voter may still take to reboot. A new leader does not start that
// time again, or a series of drains could postpone the replacement indefinitely.
func (c candidate) graceLeft() time.Duration { return deadVoterTimeout - c.since - c.earlier }

// A voterPlan is a membership with its nodes grouped by role.
type voterPlan struct {
	membership
	desired      int
	voters       []candidate // enrolled voters
	nonvoters    []candidate // enrolled nonvoters
	unknown      []consensus.Member
	spares       []candidate // alive and eligible but not voting, best first
	requeueAfter time.Duration
}

func (a membership) Plan() *voterPlan {
	t := &voterPlan{membership: a}
	eligible := 0
	for _, s := range a.candidates {
		if !s.ineligible {
			eligible++
		}
	}
	t.desired = desiredVoters(len(a.candidates), eligible)
	votes := map[string]bool{}
	isMember := map[string]bool{}
	for _, m := range a.members {
		s, enrolled := a.candidates[m.Name]
		switch {
		case !enrolled && m.Name != a.self:
			t.unknown = append(t.unknown, m)
			continue
		case !enrolled:
			s = candidate{name: m.Name, alive: true, caughtUp: true}
		}
		if m.Name == a.self {
			s.alive = true
			s.caughtUp = true
		}
		if !s.alive && m.Voter && s.inContact { // if it is dead, Raft loses contact within contactTimeout
			s.alive = true
			t.requeueIn(contactTimeout)
		}

		isMember[m.Name] = true
		if m.Voter {
			votes[m.Name] = true
			t.voters = append(t.voters, s)
		} else {
			t.nonvoters = append(t.nonvoters, s)
		}
	}
	for _, s := range a.candidates {
		if s.alive && !s.ineligible && !votes[s.name] {
			t.spares = append(t.spares, s)
		}
	}
	t.rankSpares(isMember)
	return t
}

// rankSpares orders the spares by how well they spread the voters across zones, as if each earlier
// spare were already a voter. Ties go to members that have caught up, so that a change in load does
// not alter the choice during a replacement. It keeps only the best maxVoters, because ranking all
// spares would take quadratic time.
func (t *voterPlan) rankSpares(isMember map[string]bool) {
	inZone := map[string]int{}
	for _, v := range t.voters {
		if v.alive || v.graceLeft() > 0 {
			inZone[v.zone]++
		}
	}
	left := t.spares
	t.spares = nil
	for len(left) > 0 && len(t.spares) < maxVoters {
		best := 0
		for i := range left {
			a, b := left[i], left[best]
			if cmp.Or(
				cmp.Compare(inZone[a.zone], inZone[b.zone]),
				falseFirst(!isMember[a.name], !isMember[b.name]),
				falseFirst(!a.caughtUp, !b.caughtUp),
				cmp.Compare(int(a.load*4), int(b.load*4)),
				cmp.Compare(a.name, b.name),
			) < 0 {
				best = i
			}
		}
		inZone[left[best].zone]++
		t.spares = append(t.spares, left[best])
		left = slices.Delete(left, best, best+1)
	}
}

func (t *voterPlan) isMember(name string) bool {
	return slices.ContainsFunc(t.members, func(m consensus.Member) bool { return m.Name == name })
}

func falseFirst(a, b bool) int {
	number := map[bool]int{true: 1}
	return number[a] - number[b]
}
