package verdict

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

// TestInvariants feeds the Machine valid and invalid events in random order, and checks its
// invariants.
func TestInvariants(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		size := rapid.IntRange(1, 9).Draw(t, "size")
		var names []string
		for i := range size {
			names = append(names, fmt.Sprintf("n%d", i+1))
		}
		anyName := rapid.SampledFrom(append(slices.Clone(names), "stranger"))
		m := New("n1", Defaults())
		now := time.Unix(0, 0)
		l := invariants{t: t, m: m, requests: map[uint64]Verify{}, justified: map[string]bool{}, logged: map[string]State{}}
		l.step(now, Members{Nodes: l.nodes(names), Observers: successors(names)})
		l.step(now, Term{})
		l.judgeAt = now.Add(Defaults().Settle)

		for range rapid.IntRange(1, 120).Draw(t, "events") {
			now = now.Add(time.Duration(rapid.IntRange(0, 700).Draw(t, "ms")) * time.Millisecond)
			l.events(now, rapid.IntRange(0, 8).Draw(t, "event"), anyName, names)
		}
	})
}

type invariants struct {
	t         *rapid.T
	m         *Machine
	judgeAt   time.Time
	requests  map[uint64]Verify
	last      uint64
	justified map[string]bool // by node: the latest verification justifies a verdict
	logged    map[string]State
}

func (l *invariants) nodes(names []string) []Node {
	var nodes []Node
	for _, n := range names {
		nodes = append(nodes, Node{Name: n, State: l.logged[n]})
	}
	return nodes
}

func (l *invariants) events(now time.Time, kind int, anyName *rapid.Generator[string], names []string) {
	t := l.t
	switch kind {
	case 0:
		l.step(now, Report{
			Reporter: anyName.Draw(t, "by"), Node: anyName.Draw(t, "of"),
			Epoch: rapid.Uint64Range(0, 3).Draw(t, "epoch"), Cleared: rapid.Bool().Draw(t, "cleared"),
		})
	case 1:
		l.step(now, StreamOpen{Node: anyName.Draw(t, "of"), Epoch: rapid.Uint64Range(1, 3).Draw(t, "epoch")})
	case 2:
		l.step(now, StreamClosed{Node: anyName.Draw(t, "of")})
	case 3, 4, 5:
		id := rapid.Uint64Range(0, l.last+1).Draw(t, "id")
		if rapid.Bool().Draw(t, "latest") {
			id = l.last
		}
		l.answer(now, id)
	case 6:
		l.step(now, Members{Nodes: l.nodes(names), Observers: successors(names)})
	case 7:
		l.step(now, Answered{Node: anyName.Draw(t, "of")})
	default:
		l.step(now, Tick{})
	}
}

func (l *invariants) answer(now time.Time, id uint64) {
	outcome := rapid.SampledFrom([]Outcome{Unknown, Alive, AgentGone, Silent, Silent, Silent})
	v := l.requests[id]
	p := Probed{ID: id, Self: outcome.Draw(l.t, "self"), Confirmed: rapid.IntRange(0, 3).Draw(l.t, "quorum") > 0, Called: rapid.Bool().Draw(l.t, "called"), Helpers: map[string]Outcome{}}
	outcomes := []Outcome{p.Self}
	for _, h := range v.Helpers {
		p.Helpers[h] = outcome.Draw(l.t, h)
		outcomes = append(outcomes, p.Helpers[h])
	}
	heard := slices.Contains(outcomes, Alive)
	byHelper := slices.Contains(outcomes[1:], Silent) || slices.Contains(outcomes[1:], AgentGone)
	l.justified = map[string]bool{v.Node: p.Confirmed && !heard && (byHelper || l.m.size() == 2 || p.Self == AgentGone)}
	l.step(now, p)
	l.justified = map[string]bool{}
}

func (l *invariants) step(now time.Time, ev Event) {
	t := l.t
	lost := map[string]bool{}
	for _, n := range l.m.nodes {
		lost[n.name] = n.state == Lost
	}
	for _, a := range l.m.Step(now, ev) {
		switch a := a.(type) {
		case Verify:
			l.last = a.ID
			l.requests[a.ID] = a
			if a.Node == "n1" || slices.Contains(a.Helpers, "n1") || slices.Contains(a.Helpers, a.Node) {
				t.Fatalf("%+v: the leader must not be verified, and neither the leader nor the verified node may be a helper", a)
			}
			slices.Sort(a.Helpers)
			if len(slices.Compact(a.Helpers)) != len(a.Helpers) || len(a.Helpers) > 3 {
				t.Fatalf("%+v: duplicate or too many helpers", a)
			}
		case Declare:
			alreadyLost := lost[a.Node]
			if a.Node == "n1" || !alreadyLost && !l.justified[a.Node] {
				t.Fatalf("%+v lost after %T without a supporting verification", a, ev)
			}
			if now.Before(l.judgeAt) {
				t.Fatalf("%+v lost before the settle time ended", a)
			}
			l.logged[a.Node] = rapid.SampledFrom([]State{OK, Lost}).Draw(t, "logged")
		case GoneUntil:
			l.logged[a.Node] = Gone
		case Return:
			l.logged[a.Node] = OK
		}
	}
	if d := l.m.Deadline(); !d.IsZero() && !d.After(now) {
		t.Fatalf("deadline %v is not after %v, which would busy-loop", d, now)
	}
}

func TestHealthyClusterIsIdle(t *testing.T) {
	var names []string
	for i := range 1000 {
		names = append(names, fmt.Sprintf("n%d", i+1))
	}
	s := newScript(t, names...).wait(10 * time.Second)
	if d := s.m.Deadline(); !d.IsZero() {
		t.Errorf("1000 healthy nodes: got deadline %v, want none", d.Sub(s.start))
	}
	if len(s.log) > 0 {
		t.Errorf("1000 healthy nodes: unexpected actions %v", s.log)
	}
}
