package autopilot

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

// parse builds a membership. members looks like "a+ b+ c", where + marks a voter. nodes looks like
// "a b/zone !c ~d", with these prefixes: ! long dead, ? just died, ~ ineligible, < lagging, * just
// came up, ^ long dead according to gossip but in contact with Raft, % lacks the latest membership.
func parse(self, members, nodes string) membership {
	a := membership{self: self, candidates: map[string]candidate{}}
	for _, word := range strings.Fields(members) {
		name, voter := strings.CutSuffix(word, "+")
		a.members = append(a.members, consensus.Member{Name: name, Voter: voter})
	}
	for _, word := range strings.Fields(nodes) {
		s := candidate{alive: true, caughtUp: true, since: time.Hour}
		for ; strings.ContainsAny(word[:1], "!?~<*^%"); word = word[1:] {
			switch word[0] {
			case '!':
				s.alive = false
				s.caughtUp = false
			case '^':
				s.alive = false
				s.inContact = true
			case '?':
				s.alive = false
				s.caughtUp = false
				s.since = time.Second
			case '~':
				s.ineligible = true
			case '<':
				s.caughtUp = false
			case '%':
				s.oldMembers = true
			case '*':
				s.since = time.Second
			}
		}
		s.name, s.zone, _ = strings.Cut(word, "/")
		a.candidates[s.name] = s
	}
	return a
}

func TestVoterPlan(t *testing.T) {
	tests := map[string]struct {
		members string
		nodes   string
		want    string // the kind of change and the node name, or "wait"
	}{
		"one node":                              {"a+", "a", "none"},
		"two nodes have one voter":              {"a+", "a b", "none"},
		"three nodes: the first spare":          {"a+", "a b c", "add b"},
		"three nodes: the second spare":         {"a+ b", "a b c", "add c"},
		"no promotion while one spare lags":     {"a+ b c", "a b <c", "wait"},
		"two ready spares: promote the first":   {"a+ b c", "a b c", "promote b"},
		"two ready spares: promote the second":  {"a+ b+ c", "a b c", "promote c"},
		"no promotion with an old membership":   {"a+ b+ c", "a b %c", "wait"},
		"three of six":                          {"a+ b+ c+", "a b c d e f", "none"},
		"five of seven":                         {"a+ b+ c+", "a b c d e f g", "add d"},
		"dead node is not a spare":              {"a+", "a b !c", "none"},
		"ineligible node is not a spare":        {"a+", "a b ~c", "none"},
		"dead voter stays without a spare":      {"a+ b+ c+", "a b !c", "none"},
		"dead voter gets a grace period":        {"a+ b+ c+", "a b ?c d", "wait"},
		"replacement is added first":            {"a+ b+ c+", "a b !c d", "add d"},
		"replacement must catch up":             {"a+ b+ c+ d", "a b !c <d", "wait"},
		"dead voter is replaced":                {"a+ b+ c+ d", "a b !c d", "replace a voter with d"},
		"no replacement with an old membership": {"a+ b+ c+ d", "a b !c %d", "wait"},
		"interrupted replacement":               {"a+ b+ c+ d+", "a b !c d", "demote c"},
		"no grace period if a voter is leaving": {"a+ b+ c+", "a ~b ?c d", "add d"},
		// Regression test: a voter that had just come back was demoted.
		"responsive voter needed for quorum is kept": {"a+ b+ c+ d", "a ^b !c d", "replace a voter with d"},
		"voter in contact with Raft is rechecked":    {"a+ b+ c+", "a b ^c d", "wait"},
		"replacement is promoted":                    {"a+ b+ c d", "a b !c d", "promote d"},
		"no grace period with two dead voters":       {"a+ b+ c+ d+ e+", "a b c ?d !e f g", "add f"},
		"spare needs a minimum uptime":               {"a+ b+ c+", "a b !c *d", "wait"},
		"removed node loses membership":              {"a+ b+ c+", "a b", "remove c"},
		"too many voters after node removal":         {"a+ b+ c+", "a b", "remove c"},
		"shrink demotes dead voters first":           {"a+ b+ c+ d+ e+", "a b !c d e f", "demote c"},
		"leader is not demoted":                      {"a+ b+", "a b", "demote b"},
		"ineligible voter: promote replacement":      {"a+ b+ c+ d", "a b ~c d", "promote d"},
		"ineligible voter: demote":                   {"a+ b+ c+ d+", "a b ~c d", "demote c"},
		"ineligible leader":                          {"a+ b+ c+", "~a b c d", "transfer leadership to b"},
		"ineligible sole voter":                      {"a+", "~a b", "add b"},
		"successor is ready":                         {"a+ b", "~a b", "promote b"},
		"successor is a voter":                       {"a+ b+", "~a b", "transfer leadership to b"},
		"spread over zones":                          {"a+", "a/x b/x c/x d/y e/z", "add d"},
		"spread over zones, second":                  {"a+ d", "a/x b/x c/x d/y e/z", "add e"},
		"vote moves to an empty zone":                {"a+ b+ c+", "a/x b/x c/y d/z", "add d"},
		"crowded zone: add replacement":              {"a+ b+ c+", "a/x b/x c/x d/z", "add d"},
		"crowded zone: promote replacement":          {"a+ b+ c+ d", "a/x b/x c/x d/z", "promote d"},
		"crowded zone: demote":                       {"a+ b+ c+ d+", "a/x b/x c/x d/z", "demote c"},
		"caught-up nonvoter is removed":              {"a+ b+ c d+", "a b c d", "remove c"},
		"lagging nonvoter stays":                     {"a+ b+ c d+", "a b <c d", "wait"},
		"dead nonvoter stays for a day":              {"a+ b+ c d+", "a b !c d", "wait"},
		"even number without spares":                 {"a+ b+", "a b !c", "demote b"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			m, delay := parse("a", tt.members, tt.nodes).next()
			got := strings.TrimSpace(m.kind.String() + " " + m.name)
			if m.kind == noChange && delay > 0 {
				got = "wait"
			}
			if got != tt.want {
				t.Errorf("plan for members %q, nodes %q is %q, want %q", tt.members, tt.nodes, got, tt.want)
			}
		})
	}
}

func TestDesiredVoters(t *testing.T) {
	for n := 1; n <= 20; n++ {
		for eligible := 0; eligible <= n; eligible++ {
			got := desiredVoters(n, eligible)
			if got%2 == 0 || got > max(1, eligible) || got > 5 {
				t.Errorf("desiredVoters(%[2]d, %[1]d) = %[3]d, want an odd number, at most 5 and at most the eligible nodes", eligible, n, got)
			}
		}
	}
	for n, want := range map[int]int{1: 1, 2: 1, 3: 3, 6: 3, 7: 5, 100: 5} {
		if got := desiredVoters(n, n); got != want {
			t.Errorf("%d nodes: %d voters, want %d", n, got, want)
		}
	}
}

// However nodes join, leave, die and return, the plan must converge to an odd number of voters if
// enough nodes are alive, and no change may lose the quorum.
func TestVoterChangesKeepQuorumAndConverge(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		a := parse("n0", "n0+", "n0")
		next := 1
		t.Repeat(map[string]func(*rapid.T){
			"a node joins": func(t *rapid.T) {
				if next > 12 {
					t.Skip("enough")
				}
				name := fmt.Sprintf("n%d", next)
				next++
				a.candidates[name] = candidate{name: name, alive: true, since: time.Hour, zone: rapid.SampledFrom([]string{"", "x", "y"}).Draw(t, "zone"), caughtUp: true}
			},
			"a node dies or returns": func(t *rapid.T) {
				s := a.candidates[pick(t, a)]
				s.alive = !s.alive
				s.caughtUp = s.alive
				if s.name == a.self || !a.withVoter(s).quorum() {
					t.Skip("would lose the leader or the quorum")
				}
				a.candidates[s.name] = s
			},
			"a label changes": func(t *rapid.T) {
				s := a.candidates[pick(t, a)]
				s.ineligible = !s.ineligible
				a.candidates[s.name] = s
			},
			"a node is removed": func(t *rapid.T) {
				name := pick(t, a)
				if name == a.self {
					t.Skip("the leader")
				}
				without := a.withVoter(a.candidates[name])
				delete(without.candidates, name)
				if !without.quorum() {
					t.Skip("the API rejects this removal")
				}
				delete(a.candidates, name)
			},
			"": func(t *rapid.T) {
				a = a.converge(t)
			},
		})
	})
}

func pick(t *rapid.T, a membership) string {
	return rapid.SampledFrom(slices.Sorted(maps.Keys(a.candidates))).Draw(t, "node")
}

// withVoter returns a copy of a in which s replaces the candidate of the same name.
func (a membership) withVoter(s candidate) membership {
	nodes := map[string]candidate{}
	for k, v := range a.candidates {
		nodes[k] = v
	}
	nodes[s.name] = s
	a.candidates = nodes
	return a
}

// quorum reports whether a majority of the voters is alive.
func (a membership) quorum() bool {
	voters := 0
	alive := 0
	for _, m := range a.members {
		if m.Voter {
			voters++
			if a.candidates[m.Name].alive || m.Name == a.self {
				alive++
			}
		}
	}
	return alive > voters/2
}

func (a membership) converge(t *rapid.T) membership {
	for range 100 {
		m, _ := a.next()
		if m.kind == noChange {
			a.checkConverged(t)
			return a
		}
		members := make([]consensus.Member, 0, len(a.members)+1)
		found := false
		for _, member := range a.members {
			if member.Name == m.name {
				found = true
				if m.kind == removeMember {
					continue
				}
				promoted := m.kind == promote || m.kind == replaceVoter
				member.Voter = promoted || member.Voter && m.kind != demote
			}
			if member.Name == m.old {
				member.Voter = false
			}
			members = append(members, member)
		}
		if !found {
			members = append(members, consensus.Member{Name: m.name, Voter: m.kind == promote})
		}
		if m.kind == transferLeadership {
			if s := a.candidates[m.name]; !s.alive {
				t.Fatalf("leadership transferred to dead node %s", m.name)
			}
			a.self = m.name
		}
		if m.kind == demote && m.name == a.self {
			t.Fatalf("the leader demotes itself")
		}
		if plan := a.Plan(); m.kind == demote && len(plan.voters) == plan.desired {
			t.Fatalf("voter %s is demoted before its replacement votes: %v", m.name, a.members)
		}
		a.members = members
		if !a.quorum() {
			t.Fatalf("%s %s (%s) lost the quorum: %v", m.kind, m.name, m.reason, a.members)
		}
	}
	t.Fatalf("not converged after 100 changes: %v, %v", a.members, a.candidates)
	return a
}

func (a membership) checkConverged(t *rapid.T) {
	v := a.Plan()
	alive := 0
	for _, s := range a.candidates {
		if s.alive && !s.ineligible {
			alive++
		}
	}
	if len(v.voters)%2 == 0 {
		t.Fatalf("converged to %d voters, want an odd number: %v of %v", len(v.voters), a.members, a.candidates)
	}
	if alive >= v.desired && len(v.voters) != v.desired {
		t.Fatalf("converged to %d voters, want %d: %v of %v", len(v.voters), v.desired, a.members, a.candidates)
	}
	if alive >= v.desired {
		for _, s := range v.voters {
			if !s.alive {
				t.Fatalf("converged with dead voter %s despite spares: %v of %v", s.name, a.members, a.candidates)
			}
		}
	}
}

func TestVoterReplacedBeforeShutdown(t *testing.T) {
	nodes := func(n int) membership {
		a := membership{self: "n1", candidates: map[string]candidate{}}
		for i := range n {
			name := "n" + string(rune('1'+i))
			a.candidates[name] = candidate{name: name, alive: true, caughtUp: true, since: time.Hour}
			a.members = append(a.members, consensus.Member{Name: name, Voter: i < desiredVoters(n, n)})
		}
		return a
	}
	down := map[string]*cache.Node{"n1": {Drain: cache.DrainRequest{Leaving: &object.DrainRequest{Reason: object.ReasonShutdown}}}}
	for n, want := range map[int]changeKind{2: promote, 3: noChange, 4: transferLeadership} {
		a := nodes(n)
		a.excludeShutdowns(down)
		if m, _ := a.next(); m.kind != want {
			t.Errorf("%d nodes: got %s %s, want %s", n, m.kind, m.name, want)
		}
	}
}
