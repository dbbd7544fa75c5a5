package autopilot

import (
	"cmp"
	"fmt"
	"time"
)

// removeUnknown removes members whose nodes have been removed from the cluster.
func (t *voterPlan) removeUnknown() (memberChange, time.Duration) {
	for _, m := range t.unknown {
		return memberChange{kind: removeMember, name: m.Name, reason: "the node is no longer in the cluster"}, 0
	}
	return memberChange{}, 0
}

// stepDown transfers leadership before the leader is demoted.
func (t *voterPlan) stepDown() (memberChange, time.Duration) {
	if s, ok := t.candidates[t.self]; !ok || !s.ineligible {
		return memberChange{}, 0
	}
	for _, v := range t.voters {
		if v.name != t.self && v.alive && v.caughtUp && !v.ineligible {
			return memberChange{kind: transferLeadership, name: v.name, reason: "the current leader is not eligible to vote"}, 0
		}
	}
	if len(t.spares) == 0 {
		return memberChange{}, 0
	}
	switch s := t.spares[0]; { // no current voter can take over yet
	case !t.isMember(s.name):
		return memberChange{kind: addNonvoter, name: s.name, reason: "it will take over as leader because " + t.self + " is not eligible to vote"}, 0
	case !s.caughtUp:
		return memberChange{}, pollInterval
	default:
		return memberChange{kind: promote, name: s.name, reason: "it will take over as leader because " + t.self + " is not eligible to vote"}, 0
	}
}

// shrink demotes a voter if there are too many. It prefers dead voters, then ineligible ones, then
// those in the zone with the most voters.
func (t *voterPlan) shrink() (memberChange, time.Duration) {
	if len(t.voters) <= t.desired {
		return memberChange{}, 0
	}
	v, ok := t.pickDemotion(t.voters)
	if !ok {
		return memberChange{}, 0
	}
	return memberChange{kind: demote, name: v.name, reason: fmt.Sprintf("the cluster needs %d voters and has %d", t.desired, len(t.voters))}, 0
}

// pickDemotion picks the voter to demote. It never picks the leader. It picks a healthy voter only
// if a majority of the remaining voters would still be healthy.
func (t *voterPlan) pickDemotion(among []candidate) (candidate, bool) {
	inZone := map[string]int{}
	healthy := 0
	for _, v := range t.voters {
		inZone[v.zone]++
		if v.alive {
			healthy++
		}
	}
	left := len(t.voters) - 1
	var found candidate
	for _, v := range among {
		if v.name == t.self || v.alive && 2*(healthy-1) <= left {
			continue
		}
		if found.name == "" || cmp.Or(
			falseFirst(v.alive, found.alive),
			falseFirst(!v.ineligible, !found.ineligible),
			cmp.Compare(inZone[found.zone], inZone[v.zone]),
			cmp.Compare(int(found.load*4), int(v.load*4)),
			cmp.Compare(found.name, v.name),
		) < 0 {
			found = v
		}
	}
	return found, found.name != ""
}

// grow promotes members if there are too few voters. If the number of voters is odd, it waits until
// two members are ready, so that the cluster is not left with an even number.
func (t *voterPlan) grow() (memberChange, time.Duration) {
	missing := t.desired - len(t.voters)
	if missing <= 0 {
		return memberChange{}, 0
	}
	odd := len(t.voters)%2 == 1
	if odd && len(t.spares) < 2 {
		return memberChange{}, 0
	}
	if !odd && len(t.spares) == 0 {
		if v, ok := t.pickDemotion(t.voters); ok && len(t.voters) > 1 {
			return memberChange{kind: demote, name: v.name, reason: "an even number of voters adds no fault tolerance"}, 0
		}
		return memberChange{}, 0
	}
	picks := t.spares[:min(missing, len(t.spares))]
	ready := 0
	for _, s := range picks {
		if !t.isMember(s.name) {
			return memberChange{kind: addNonvoter, name: s.name, reason: t.shortageReason()}, 0
		}
		if s.caughtUp {
			ready++
		}
	}
	if ready == 0 || odd && ready < 2 {
		return memberChange{}, pollInterval
	}
	for _, s := range picks {
		if s.caughtUp {
			return memberChange{kind: promote, name: s.name, reason: t.shortageReason()}, 0
		}
	}
	return memberChange{}, 0
}

func (t *voterPlan) shortageReason() string {
	return fmt.Sprintf("the cluster needs %d voters and has %d", t.desired, len(t.voters))
}

// replace replaces a dead or ineligible voter once a spare is ready to take over. A dead voter has
// time to return from a reboot, unless a second voter is dead or about to leave.
func (t *voterPlan) replace() (memberChange, time.Duration) {
	var unfit []candidate
	for _, v := range t.voters {
		if v.name != t.self && (!v.alive || v.ineligible) {
			unfit = append(unfit, v)
		}
	}
	v, ok := t.pickDemotion(unfit)
	if !ok || len(t.spares) == 0 {
		return memberChange{}, 0
	}

	left := v.graceLeft()
	mayBeRebooting := !v.alive && left > 0
	if mayBeRebooting && len(unfit) == 1 {
		t.requeueIn(left)
		return memberChange{}, 0
	}

	why := "it is unreachable"
	if v.alive {
		why = "it is not eligible to vote"
	}
	return t.swap(v, why)
}

// swap prepares the best spare and then exchanges it for v.
//
// The spare always gets its vote first. With the other order, a cluster of three voters would briefly
// have two, and could not elect a leader without both. If v is healthy, shrink completes the
// exchange, because another voter may turn out to have failed.
func (t *voterPlan) swap(v candidate, why string) (memberChange, time.Duration) {
	s := t.spares[0]
	if left := spareMinUptime - s.since; left > 0 {
		t.requeueIn(left)
		return memberChange{}, 0
	}
	switch {
	case !t.isMember(s.name):
		return memberChange{kind: addNonvoter, name: s.name, reason: "it will replace voter " + v.name + " (" + why + ")"}, 0
	case !s.caughtUp:
		return memberChange{}, pollInterval
	case v.alive:
		return memberChange{kind: promote, name: s.name, reason: "it replaces voter " + v.name + " (" + why + ")"}, 0
	}
	return memberChange{kind: replaceVoter, name: s.name, old: v.name, reason: "voter " + v.name + " is unreachable"}, 0
}

// spread replaces a voter with a spare from a zone with fewer voters, provided that all voters are
// healthy.
func (t *voterPlan) spread() (memberChange, time.Duration) {
	inZone := map[string]int{}
	for _, v := range t.voters {
		if !v.alive {
			return memberChange{}, 0
		}
		inZone[v.zone]++
	}
	if len(t.spares) == 0 || len(t.voters) != t.desired {
		return memberChange{}, 0
	}
	var crowded []candidate
	for _, v := range t.voters {
		if inZone[v.zone] >= inZone[t.spares[0].zone]+2 {
			crowded = append(crowded, v)
		}
	}
	v, ok := t.pickDemotion(crowded)
	if !ok {
		return memberChange{}, 0
	}
	return t.swap(v, "its zone has more voters than the zone of "+t.spares[0].name)
}

// removeNonvoters removes nonvoting members. A demoted member that was down must learn of its
// demotion before it is removed, or it would keep starting elections forever.
func (t *voterPlan) removeNonvoters() (memberChange, time.Duration) {
	for _, s := range t.nonvoters {
		switch {
		case s.alive && s.caughtUp && len(t.voters) >= t.desired && !t.isReplacement(s):
			return memberChange{kind: removeMember, name: s.name, reason: "it is not a voter and does not need to be a Raft member"}, 0
		case s.alive && !s.caughtUp:
			t.requeueIn(time.Second)
		case !s.alive && s.since >= deadMemberTimeout:
			return memberChange{kind: removeMember, name: s.name, reason: "it has been unreachable for a day"}, 0
		case !s.alive:
			t.requeueIn(deadMemberTimeout - s.since)
		}
	}
	return memberChange{}, 0
}

// isReplacement reports whether s is about to replace a dead or ineligible voter.
func (t *voterPlan) isReplacement(s candidate) bool {
	for _, v := range t.voters {
		if !v.alive || v.ineligible {
			return len(t.spares) > 0 && t.spares[0].name == s.name
		}
	}
	return false
}

func (t *voterPlan) requeueIn(delay time.Duration) {
	if t.requeueAfter == 0 || delay < t.requeueAfter {
		t.requeueAfter = delay
	}
}
