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
	"github.com/skein-dev/skein/internal/testtier"
)

// parse reads a membership: members as "a+ b+ c" (+ votes), seats as
// "a b/zone !c ~d" (! dead for long, ? dead just now, ~ not to vote, < behind, ^
// dead for long by what gossip tells, but heard by raft).
func parse(self, members, seats string) membership {
	a := membership{self: self, candidates: map[string]candidate{}}
	for _, word := range strings.Fields(members) {
		name, voter := strings.CutSuffix(word, "+")
		a.members = append(a.members, consensus.Member{Name: name, Voter: voter})
	}
	for _, word := range strings.Fields(seats) {
		s := candidate{alive: true, caught: true, since: time.Hour}
		for ; strings.ContainsAny(word[:1], "!?~<*^"); word = word[1:] {
			switch word[0] {
			case '!':
				s.alive, s.caught = false, false
			case '^':
				s.alive, s.answers = false, true
			case '?':
				s.alive, s.caught, s.since = false, false, time.Second
			case '~':
				s.never = true
			case '<':
				s.caught = false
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
		seats   string
		want    string // "change name", or "wait"
	}{
		"one node":                           {"a+", "a", "none"},
		"two nodes have one voter":           {"a+", "a b", "none"},
		"three nodes: the first spare":       {"a+", "a b c", "add b"},
		"three nodes: the second spare":      {"a+ b", "a b c", "add c"},
		"no even number while one is behind": {"a+ b c", "a b <c", "wait"},
		"two ready make it three":            {"a+ b c", "a b c", "promote b"},
		"and the other follows":              {"a+ b+ c", "a b c", "promote c"},
		"three of six":                       {"a+ b+ c+", "a b c d e f", "none"},
		"five of seven":                      {"a+ b+ c+", "a b c d e f g", "add d"},
		"no spare that is dead":              {"a+", "a b !c", "none"},
		"no spare that is not to vote":       {"a+", "a b ~c", "none"},
		"a dead voter without a spare stays": {"a+ b+ c+", "a b !c", "none"},
		"a dead voter has three seconds":     {"a+ b+ c+", "a b ?c d", "wait"},
		"then its spare is made ready first": {"a+ b+ c+", "a b !c d", "add d"},
		"and caught up":                      {"a+ b+ c+ d", "a b !c <d", "wait"},
		"and then it loses its vote":         {"a+ b+ c+ d", "a b !c d", "demote c"},
		// Found by the simulation: a voter that was just back was the one to go.
		"never one of the last that answer": {"a+ b+ c+ d", "a ^b !c d", "demote c"},
		"who raft still hears is looked at": {"a+ b+ c+", "a b ^c d", "wait"},
		"which the spare gets":              {"a+ b+ c d", "a b !c d", "promote d"},
		"no patience when two are dead":     {"a+ b+ c+ d+ e+", "a b c ?d !e f g", "add f"},
		"a spare must be well for a while":  {"a+ b+ c+", "a b !c *d", "wait"},
		"a member that is gone goes":        {"a+ b+ c+", "a b", "remove c"},
		"too many after nodes went":         {"a+ b+ c+", "a b", "remove c"},
		"fewer are wanted: the dead first":  {"a+ b+ c+ d+ e+", "a b !c d e f", "demote c"},
		"the leader keeps its vote":         {"a+ b+", "a b", "demote b"},
		"a voter that is not to vote":       {"a+ b+ c+ d", "a b ~c d", "demote c"},
		"the leader is not to vote":         {"a+ b+ c+", "~a b c d", "transfer leadership to b"},
		"alone and not to vote":             {"a+", "~a b", "add b"},
		"its heir is ready":                 {"a+ b", "~a b", "promote b"},
		"its heir votes":                    {"a+ b+", "~a b", "transfer leadership to b"},
		"spread over zones":                 {"a+", "a/x b/x c/x d/y e/z", "add d"},
		"spread over zones, second":         {"a+ d", "a/x b/x c/x d/y e/z", "add e"},
		"a vote moves to a zone without":    {"a+ b+ c+", "a/x b/x c/y d/z", "add d"},
		"a vote leaves a crowded zone":      {"a+ b+ c+", "a/x b/x c/x d/z", "add d"},
		"from there":                        {"a+ b+ c+ d", "a/x b/x c/x d/z", "demote c"},
		"who is back and caught up goes":    {"a+ b+ c d+", "a b c d", "remove c"},
		"who is back and behind stays":      {"a+ b+ c d+", "a b <c d", "wait"},
		"who is dead stays for a day":       {"a+ b+ c d+", "a b !c d", "wait"},
		"an even number without spares":     {"a+ b+", "a b !c", "demote b"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			m, again := parse("a", tt.members, tt.seats).next()
			got := strings.TrimSpace(m.act.String() + " " + m.name)
			if m.act == noChange && again > 0 {
				got = "wait"
			}
			if got != tt.want {
				t.Errorf("plan for members %q, nodes %q is %q, want %q", tt.members, tt.seats, got, tt.want)
			}
		})
	}
}

func TestWantedVotersAreOddAndNoMoreThanMay(t *testing.T) {
	for n := 1; n <= 20; n++ {
		for eligible := 0; eligible <= n; eligible++ {
			got := wantVoters(n, eligible)
			if got%2 == 0 || got > max(1, eligible) || got > 5 {
				t.Errorf("%d of %d nodes that may vote: %d voters", eligible, n, got)
			}
		}
	}
	for n, want := range map[int]int{1: 1, 2: 1, 3: 3, 6: 3, 7: 5, 100: 5} {
		if got := wantVoters(n, n); got != want {
			t.Errorf("%d nodes: %d voters, want %d", n, got, want)
		}
	}
}

// Whatever nodes come, go, die and return, the plan comes to rest, with an odd
// number of voters where enough nodes live, and no change it makes takes away a
// quorum that was there.
func TestVoterChangesKeepTheQuorumAndComeToRest(t *testing.T) {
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
				a.candidates[name] = candidate{name: name, alive: true, since: time.Hour, zone: rapid.SampledFrom([]string{"", "x", "y"}).Draw(t, "zone"), caught: true}
			},
			"a node dies or returns": func(t *rapid.T) {
				s := a.candidates[pick(t, a)]
				s.alive = !s.alive
				s.caught = s.alive
				if s.name == a.self || !a.withVoter(s).quorum() {
					t.Skip("that would be the end of it")
				}
				a.candidates[s.name] = s
			},
			"a label changes": func(t *rapid.T) {
				s := a.candidates[pick(t, a)]
				s.never = !s.never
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
					t.Skip("refused elsewhere")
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

// withVoter is a copy in which a node is as given.
func (a membership) withVoter(s candidate) membership {
	seats := map[string]candidate{}
	for k, v := range a.candidates {
		seats[k] = v
	}
	seats[s.name] = s
	a.candidates = seats
	return a
}

// quorum tells whether a majority of the voters is alive.
func (a membership) quorum() bool {
	voters, alive := 0, 0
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
		if m.act == noChange {
			a.checkRest(t)
			return a
		}
		members := make([]consensus.Member, 0, len(a.members)+1)
		found := false
		for _, one := range a.members {
			if one.Name == m.name {
				found = true
				if m.act == removeMember {
					continue
				}
				one.Voter = m.act == promote || one.Voter && m.act != demote
			}
			members = append(members, one)
		}
		if !found {
			members = append(members, consensus.Member{Name: m.name, Voter: m.act == promote})
		}
		if m.act == transferLeadership {
			if s := a.candidates[m.name]; !s.alive {
				t.Fatalf("leadership handed to %s, which is dead", m.name)
			}
			a.self = m.name
		}
		if m.act == demote && m.name == a.self {
			t.Fatalf("the leader demotes itself")
		}
		a.members = members
		if !a.quorum() {
			t.Fatalf("%s %s (%s) took the quorum away: %v", m.act, m.name, m.why, a.members)
		}
	}
	t.Fatalf("no rest after 100 changes: %v, %v", a.members, a.candidates)
	return a
}

func (a membership) checkRest(t *rapid.T) {
	v := a.Plan()
	alive := 0
	for _, s := range a.candidates {
		if s.alive && !s.never {
			alive++
		}
	}
	if len(v.voters)%2 == 0 {
		t.Fatalf("%d voters at rest: %v of %v", len(v.voters), a.members, a.candidates)
	}
	if alive >= v.want && len(v.voters) != v.want {
		t.Fatalf("%d voters at rest, want %d: %v of %v", len(v.voters), v.want, a.members, a.candidates)
	}
	if alive >= v.want {
		for _, s := range v.voters {
			if !s.alive {
				t.Fatalf("dead voter %s at rest though there are spares: %v of %v", s.name, a.members, a.candidates)
			}
		}
	}
}

func TestAVoteLeavesBeforeItsMachineWhereAnotherCanHaveIt(t *testing.T) {
	seats := func(n int) membership {
		a := membership{self: "n1", candidates: map[string]candidate{}}
		for i := range n {
			name := "n" + string(rune('1'+i))
			a.candidates[name] = candidate{name: name, alive: true, caught: true, since: time.Hour}
			a.members = append(a.members, consensus.Member{Name: name, Voter: i < wantVoters(n, n)})
		}
		return a
	}
	down := map[string]*cache.Node{"n1": {Drain: cache.DrainRequest{Leaving: &object.DrainRequest{Reason: object.ReasonShutdown}}}}
	for n, want := range map[int]changeKind{2: promote, 3: noChange, 4: transferLeadership} {
		a := seats(n)
		a.excludeShutdowns(down)
		if m, _ := a.next(); m.act != want {
			t.Errorf("of %d nodes: %s %s, want %s", n, m.act, m.name, want)
		}
	}
}
