package verdict

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A script drives a Machine through a sequence of events and logs the resulting actions.
type script struct {
	t     *testing.T
	m     *Machine
	start time.Time
	now   time.Time
	last  map[string]Verify // by node
	log   []string
}

func newScript(t *testing.T, nodes ...string) *script {
	s := &script{t: t, m: New("n1", Defaults()), start: time.Unix(1000, 0), last: map[string]Verify{}}
	s.now = s.start
	s.members(nodes...)
	s.do(Term{})
	for _, n := range nodes[1:] {
		s.do(StreamOpen{Node: name(n), Epoch: 1})
	}
	s.log = nil
	return s
}

// name strips the state from an argument such as "n4=lost".
func name(spec string) string { n, _, _ := strings.Cut(spec, "="); return n }

func (s *script) members(specs ...string) {
	var nodes []Node
	var names []string
	for _, w := range specs {
		n := Node{Name: name(w)}
		switch {
		case strings.HasSuffix(w, "=lost"):
			n.State = Lost
		case strings.HasSuffix(w, "=gone"):
			n.State = Gone
		default:
			names = append(names, n.Name)
		}
		nodes = append(nodes, n)
	}
	s.do(Members{Nodes: nodes, Observers: successors(names)})
}

// successors models a ring without hashing: a node's observers are the next four in the list.
func successors(names []string) func(string) []string {
	return func(target string) []string {
		i := slices.Index(names, target)
		if i < 0 {
			return nil
		}
		var by []string
		for k := 1; k <= min(4, len(names)-1); k++ {
			by = append(by, names[(i+k)%len(names)])
		}
		return by
	}
}

func (s *script) do(ev Event) *script {
	for _, a := range s.m.Step(s.now, ev) {
		s.log = append(s.log, s.describe(a))
	}
	return s
}

func (s *script) describe(a Action) string {
	switch a := a.(type) {
	case Verify:
		s.last[a.Node] = a
		return fmt.Sprintf("verify %s by %d", a.Node, len(a.Helpers))
	case Suspect:
		return "suspect " + a.Node
	case Clear:
		return "clear " + a.Node
	case GoneUntil:
		if a.Apart {
			return fmt.Sprintf("apart %s for %v", a.Node, a.Until.Sub(s.now))
		}
		return fmt.Sprintf("gone %s for %v", a.Node, a.Until.Sub(s.now))
	case Unheard:
		return "unheard " + a.Node
	case Yield:
		return fmt.Sprintf("yield to %v", a.To)
	case Declare:
		return "lost " + a.Node
	case Return:
		return "back " + a.Node
	case Slow:
		return fmt.Sprintf("slow: %d suspects", a.Suspects)
	case SlowOver:
		return "slow over"
	case Distrust:
		return "distrust " + a.Node
	case Trust:
		return "trust " + a.Node
	default:
		return fmt.Sprintf("%T", a)
	}
}

// wait advances the clock, with a Tick at every deadline.
func (s *script) wait(d time.Duration) *script {
	end := s.now.Add(d)
	for {
		at := s.m.Deadline()
		if at.IsZero() || at.After(end) {
			break
		}
		if !at.After(s.now) {
			s.t.Fatalf("deadline %v is not after now", at.Sub(s.start))
		}
		s.now = at
		s.do(Tick{})
	}
	s.now = end
	return s
}

// answer delivers the result of a node's last verification. self is the leader's outcome. The given
// number of helpers report helperOutcome, and the other helpers do not answer.
func (s *script) answer(node string, self Outcome, helpers int, helperOutcome Outcome) *script {
	return s.answerAs(node, self, helpers, helperOutcome, true)
}

// answerFor advances the clock, answering every verification of a node with the same outcome.
func (s *script) answerFor(node string, d time.Duration, outcome Outcome) {
	for end := s.now.Add(d); s.now.Before(end); s.wait(250 * time.Millisecond) {
		s.answer(node, outcome, 3, outcome)
	}
	s.log = slices.Compact(s.log)
}

// dead answers two verifications of a node with silence, as for a dead host.
func (s *script) dead(node string, helpers int) *script {
	for range Defaults().Rounds {
		s.wait(Defaults().Verify).answer(node, Silent, helpers, Silent)
	}
	return s
}

func (s *script) answerAs(node string, self Outcome, helpers int, helperOutcome Outcome, confirmed bool) *script {
	v := s.last[node]
	p := Probed{ID: v.ID, Self: self, Helpers: map[string]Outcome{}, Confirmed: confirmed}
	for i, h := range v.Helpers {
		if i < helpers {
			p.Helpers[h] = helperOutcome
		}
	}
	return s.do(p)
}

func (s *script) report(node string, by ...string) *script {
	for _, r := range by {
		s.do(Report{Reporter: r, Node: node, Epoch: 1})
	}
	return s
}

// reportHost is like report, but the observers' probes of the host have not been answered either.
func (s *script) reportHost(node string, by ...string) *script {
	for _, r := range by {
		s.do(Report{Reporter: r, Node: node, Epoch: 1, MachineSilent: true})
	}
	return s
}

// newTerm starts another term, in which only the given nodes connect.
func (s *script) newTerm(connected ...string) *script {
	s.do(Term{})
	for _, n := range connected {
		s.do(StreamOpen{Node: n, Epoch: 1})
	}
	return s
}

func five() []string { return []string{"n1", "n2", "n3", "n4", "n5"} }

func TestVerdicts(t *testing.T) {
	const second, quarter = time.Second, 250 * time.Millisecond
	settled := func(t *testing.T, nodes ...string) *script { return newScript(t, nodes...).wait(2 * second) }
	tests := map[string]struct {
		run  func(t *testing.T) *script
		want []string
	}{
		"host also silent to observers is lost after one round": {
			func(t *testing.T) *script {
				s := settled(t, five()...)
				for _, by := range []string{"n3", "n4"} {
					s.do(Report{Reporter: by, Node: "n2", Epoch: 1, MachineSilent: true})
				}
				return s.wait(Defaults().Verify).answer("n2", Silent, 3, Silent)
			},
			[]string{"suspect n2", "verify n2 by 3", "lost n2"},
		},
		"host that answers one observer needs two rounds": {
			func(t *testing.T) *script {
				s := settled(t, five()...)
				s.do(Report{Reporter: "n3", Node: "n2", Epoch: 1, MachineSilent: true}).report("n2", "n4")
				return s.wait(Defaults().Verify).answer("n2", Silent, 3, Silent)
			},
			[]string{"suspect n2", "verify n2 by 3", "verify n2 by 3"},
		},
		"old observer probes do not count": {
			func(t *testing.T) *script {
				s := settled(t, five()...)
				s.do(Report{Reporter: "n3", Node: "n2", Epoch: 1, MachineSilent: true}).wait(second)
				s.do(Report{Reporter: "n4", Node: "n2", Epoch: 1, MachineSilent: true})
				return s.wait(Defaults().Verify).answer("n2", Silent, 3, Silent)
			},
			[]string{"suspect n2", "verify n2 by 3", "verify n2 by 3"},
		},
		"dead host is lost after two rounds": {
			func(t *testing.T) *script {
				return settled(t, five()...).report("n2", "n3", "n4").dead("n2", 3)
			},
			[]string{"suspect n2", "verify n2 by 3", "verify n2 by 3", "lost n2"},
		},
		"one observer is not enough": {
			func(t *testing.T) *script { return settled(t, five()...).report("n2", "n3", "n3").wait(10 * second) },
			nil,
		},
		"reports from non-observers are ignored": {
			func(t *testing.T) *script {
				s := settled(t, "n1", "n2", "n3", "n4", "n5", "n6", "n7")
				return s.report("n2", "n7", "n1", "n2", "nobody").wait(10 * second)
			},
			nil,
		},
		"one answer refutes the suspicion": {
			func(t *testing.T) *script {
				s := settled(t, five()...).report("n2", "n3", "n4").wait(quarter)
				v := s.last["n2"]
				return s.do(Probed{ID: v.ID, Self: Silent, Confirmed: true, Helpers: map[string]Outcome{
					v.Helpers[0]: Silent, v.Helpers[1]: Alive, v.Helpers[2]: AgentGone,
				}})
			},
			[]string{"suspect n2", "verify n2 by 3", "clear n2"},
		},
		"observer clears its report": {
			func(t *testing.T) *script {
				s := settled(t, five()...).report("n2", "n3", "n4")
				return s.do(Report{Reporter: "n3", Node: "n2", Epoch: 1, Cleared: true})
			},
			[]string{"suspect n2", "verify n2 by 3", "clear n2"},
		},
		"reports expire unless repeated": {
			func(t *testing.T) *script {
				return settled(t, five()...).report("n2", "n3").wait(4*second).report("n2", "n4").wait(second)
			},
			nil,
		},
		"reports on an earlier boot do not count": {
			func(t *testing.T) *script {
				s := settled(t, five()...).do(StreamOpen{Node: "n2", Epoch: 2})
				return s.report("n2", "n3", "n4").wait(second)
			},
			nil,
		},
		"no helper answers an isolated leader": {
			func(t *testing.T) *script {
				s := settled(t, five()...).report("n2", "n3", "n4").wait(quarter).answer("n2", Silent, 0, Unknown)
				return s.wait(second).answer("n2", Silent, 0, Unknown)
			},
			[]string{"suspect n2", "verify n2 by 3", "verify n2 by 3"},
		},
		"no verdict without a confirmed quorum": {
			func(t *testing.T) *script {
				return settled(t, five()...).report("n2", "n3", "n4").wait(quarter).answerAs("n2", Silent, 3, Silent, false)
			},
			[]string{"suspect n2", "verify n2 by 3"},
		},
		"closed stream is verified at once without suspicion": {
			func(t *testing.T) *script {
				s := settled(t, five()...).do(StreamClosed{"n2"}).answer("n2", Alive, 3, Alive)
				return s.do(StreamOpen{Node: "n2", Epoch: 2}).wait(20 * second)
			},
			[]string{"verify n2 by 3"},
		},
		"closed stream followed by silence": {
			func(t *testing.T) *script {
				return settled(t, five()...).do(StreamClosed{"n2"}).dead("n2", 1)
			},
			[]string{"verify n2 by 3", "verify n2 by 3", "lost n2"},
		},
		"node is lost 30s after its agent exits": {
			func(t *testing.T) *script {
				s := settled(t, five()...).do(StreamClosed{"n2"}).answer("n2", AgentGone, 3, AgentGone)
				s.members("n1", "n2=gone", "n3", "n4", "n5")
				for range 15 {
					s.wait(2*second).answer("n2", Silent, 1, AgentGone)
				}
				s.log = slices.Compact(s.log)
				return s
			},
			[]string{"verify n2 by 3", "gone n2 for 30s", "verify n2 by 3", "lost n2"},
		},
		"gracefully stopping agent answers once, then is gone": {
			func(t *testing.T) *script {
				s := settled(t, five()...).do(StreamClosed{"n2"}).answer("n2", Alive, 3, Alive)
				s.wait(second).answer("n2", AgentGone, 3, AgentGone)
				s.members("n1", "n2=gone", "n3", "n4", "n5")
				s.answerFor("n2", 31*second, AgentGone)
				return s
			},
			[]string{"verify n2 by 3", "gone n2 for 30s", "verify n2 by 3", "lost n2"},
		},
		"disconnected node is not ready after 5s and lost after 30s": {
			func(t *testing.T) *script {
				s := settled(t, five()...).do(StreamClosed{"n2"})
				s.answerFor("n2", 7*second, Alive)
				s.members("n1", "n2=gone", "n3", "n4", "n5")
				s.answerFor("n2", 24*second, Alive)
				return s
			},
			[]string{"verify n2 by 3", "apart n2 for 24.5s", "verify n2 by 3", "lost n2"},
		},
		"node that reconnects in time is back": {
			func(t *testing.T) *script {
				s := settled(t, five()...).do(StreamClosed{"n2"})
				s.answerFor("n2", 7*second, Alive)
				s.members("n1", "n2=gone", "n3", "n4", "n5")
				s.do(StreamOpen{Node: "n2", Epoch: 1})
				s.members(five()...)
				return s.wait(60 * second)
			},
			[]string{"verify n2 by 3", "apart n2 for 24.5s", "back n2"},
		},
		"leader with few connections yields without verdicts": {
			func(t *testing.T) *script {
				s := settled(t, five()...).do(StreamClosed{"n2"}).do(StreamClosed{"n3"}).do(StreamClosed{"n4"})
				for range 100 {
					for _, n := range []string{"n2", "n3", "n4"} {
						s.answer(n, Silent, 1, Alive)
					}
					s.wait(quarter)
				}
				s.log = slices.DeleteFunc(s.log, func(l string) bool { return strings.HasPrefix(l, "verify") })
				return s
			},
			[]string{"yield to [n5]", "yield to [n5]"},
		},
		"node with blocked UDP is kept and its reports are ignored": {
			func(t *testing.T) *script {
				s := settled(t, "n1", "n2", "n3")
				s.report("n3", "n2").report("n2", "n1", "n3").wait(quarter)
				v := s.last["n2"]
				s.do(Probed{ID: v.ID, Self: AgentGone, Called: true, Confirmed: true, Helpers: map[string]Outcome{"n3": AgentGone}})
				for range 60 {
					s.wait(second).report("n3", "n2").report("n2", "n1", "n3")
				}
				return s
			},
			[]string{"suspect n2", "verify n2 by 1", "clear n2", "unheard n2"},
		},
		"agent returns within the grace period": {
			func(t *testing.T) *script {
				s := settled(t, five()...).do(StreamClosed{"n2"}).answer("n2", AgentGone, 3, AgentGone)
				s.members("n1", "n2=gone", "n3", "n4", "n5")
				s.wait(second).do(StreamOpen{Node: "n2", Epoch: 2}).report("n2", "n3", "n4")
				s.members(five()...)
				return s.wait(60 * second)
			},
			[]string{"verify n2 by 3", "gone n2 for 30s", "back n2"},
		},
		"host that dies while its agent is gone is lost at once": {
			func(t *testing.T) *script {
				s := settled(t, five()...).do(StreamClosed{"n2"}).answer("n2", AgentGone, 3, AgentGone)
				s.members("n1", "n2=gone", "n3", "n4", "n5")
				return s.wait(2*second).dead("n2", 3)
			},
			[]string{"verify n2 by 3", "gone n2 for 30s", "verify n2 by 3", "verify n2 by 3", "lost n2"},
		},
		"suspect with only its agent gone returns to Services": {
			func(t *testing.T) *script {
				return settled(t, five()...).report("n2", "n3", "n4").answer("n2", Silent, 3, AgentGone)
			},
			[]string{"suspect n2", "verify n2 by 3", "gone n2 for 30s"},
		},
		"new leader waits a second before any verdict": {
			func(t *testing.T) *script {
				s := newScript(t, five()...).report("n2", "n3", "n4").wait(450 * time.Millisecond)
				if len(s.log) > 0 {
					t.Errorf("got actions %v after 450 ms, want none", s.log)
				}
				s.wait(50*time.Millisecond).dead("n2", 3)
				if took := s.now.Sub(s.start); took != second {
					t.Errorf("verdict after %v, want after 1 s", took)
				}
				return s
			},
			[]string{"suspect n2", "verify n2 by 3", "verify n2 by 3", "lost n2"},
		},
		"new leader does not wait if only a silent host is missing": {
			func(t *testing.T) *script {
				s := newScript(t, five()...).newTerm("n3", "n4", "n5").reportHost("n2", "n3", "n4")
				return s.wait(quarter).answer("n2", Silent, 3, Silent)
			},
			[]string{"suspect n2", "verify n2 by 3", "lost n2"},
		},
		"new leader waits while another node is missing": {
			func(t *testing.T) *script {
				return newScript(t, five()...).newTerm("n3", "n4").reportHost("n2", "n3", "n4").wait(quarter)
			},
			nil,
		},
		"new leader waits for a node whose host answers": {
			func(t *testing.T) *script {
				return newScript(t, five()...).newTerm("n3", "n4", "n5").report("n2", "n3", "n4").wait(quarter)
			},
			nil,
		},
		"a node that never connects to a new leader is verified": {
			func(t *testing.T) *script {
				s := newScript(t, "n1", "n2", "n3")
				s.do(Members{Nodes: []Node{{Name: "n1"}, {Name: "n2"}, {Name: "n3"}}, Observers: successors([]string{"n1", "n2", "n3"})})
				s.do(Term{}).do(StreamOpen{Node: "n2", Epoch: 1})
				return s.wait(3*second).dead("n3", 1)
			},
			[]string{"verify n3 by 1", "verify n3 by 1", "lost n3"},
		},
		"two-node cluster declares a loss after 3s": {
			func(t *testing.T) *script {
				s := settled(t, "n1", "n2").report("n2", "n1")
				for range 11 {
					s.wait(quarter).answer("n2", Silent, 0, Unknown).report("n2", "n1")
				}
				if slices.Contains(s.log, "lost n2") {
					t.Errorf("lost before 3 s: %v", s.log)
				}
				for range 2 {
					s.wait(quarter).answer("n2", Silent, 0, Unknown)
				}
				s.log = slices.Compact(s.log)
				return s
			},
			[]string{"suspect n2", "verify n2 by 0", "lost n2"},
		},
		"lone node declares no losses": {
			func(t *testing.T) *script {
				s := settled(t, "n1", "n2=lost").do(StreamClosed{Node: "n2"})
				s.log = nil
				return s.report("n2", "n1").wait(10 * second)
			},
			nil,
		},
		"lone node accepts a returning peer": {
			func(t *testing.T) *script {
				s := settled(t, "n1", "n2=lost").do(StreamOpen{Node: "n2", Epoch: 2}).answer("n2", Alive, 0, Unknown)
				s.members("n1", "n2")
				return s.wait(20 * second)
			},
			[]string{"verify n2 by 0", "back n2"},
		},
		"stalled leader restarts the verification": {
			func(t *testing.T) *script {
				s := settled(t, five()...).report("n2", "n3", "n4")
				s.now = s.now.Add(4 * second) // during the verification
				s.answer("n2", Silent, 3, Silent)
				return s.wait(quarter).answer("n2", Alive, 3, Alive)
			},
			[]string{"suspect n2", "verify n2 by 3", "verify n2 by 3", "clear n2"},
		},
		"a lost node that connects and answers is back": {
			func(t *testing.T) *script {
				s := settled(t, "n1", "n2=lost", "n3", "n4", "n5")
				s.do(StreamOpen{Node: "n2", Epoch: 2}).answer("n2", Silent, 3, Silent)
				s.wait(3*second).answer("n2", Alive, 3, Alive)
				s.members(five()...)
				return s.wait(20 * second)
			},
			[]string{"verify n2 by 3", "verify n2 by 3", "back n2"},
		},
		// The link may recover just as the node is declared lost, before its stream has broken.
		"a lost node whose stream never closed is back once it answers": {
			func(t *testing.T) *script {
				s := settled(t, five()...).report("n2", "n3", "n4").dead("n2", 3)
				s.members("n1", "n2=lost", "n3", "n4", "n5")
				s.wait(2*second+quarter).answer("n2", Alive, 3, Alive)
				s.members(five()...)
				return s.wait(20 * second)
			},
			[]string{"suspect n2", "verify n2 by 3", "verify n2 by 3", "lost n2", "verify n2 by 3", "back n2"},
		},
		"uncommitted verdict is repeated": {
			func(t *testing.T) *script {
				s := settled(t, five()...).report("n2", "n3", "n4").dead("n2", 3)
				s.do(StreamClosed{Node: "n2"}).wait(2500 * time.Millisecond)
				s.members("n1", "n2=lost", "n3", "n4", "n5")
				return s.wait(20 * second)
			},
			[]string{"suspect n2", "verify n2 by 3", "verify n2 by 3", "lost n2", "lost n2"},
		},
		"late verdict of the previous leader is adopted": {
			func(t *testing.T) *script {
				s := settled(t, five()...)
				s.members("n1", "n2=lost", "n3", "n4", "n5")
				return s.wait(20 * second)
			},
			nil,
		},
		"a node that was removed is forgotten": {
			func(t *testing.T) *script {
				s := settled(t, five()...).report("n2", "n3", "n4")
				s.members("n1", "n3", "n4", "n5")
				return s.answer("n2", Silent, 3, Silent).wait(20 * second)
			},
			[]string{"suspect n2", "verify n2 by 3"},
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			if diff := cmp.Diff(tt.want, tt.run(t).log); diff != "" {
				t.Errorf("actions (-want +got):\n%s", diff)
			}
		})
	}
}

func TestEvidenceListsReportersAndHelpers(t *testing.T) {
	s := newScript(t, five()...).wait(2*time.Second).report("n2", "n4", "n3")
	start := s.now
	s.wait(250*time.Millisecond).answer("n2", Silent, 3, Silent).wait(250 * time.Millisecond)
	v := s.last["n2"]
	var got Evidence
	for _, a := range s.m.Step(s.now, Probed{
		ID: v.ID, Self: Silent, Confirmed: true,
		Helpers: map[string]Outcome{"n3": Silent, "n4": Unknown, "n5": Silent},
	}) {
		if d, ok := a.(Declare); ok {
			got = d.Evidence
		}
	}
	want := Evidence{
		Why: "the host did not answer probes from n3, n5, n1", Since: start,
		Reporters: []string{"n3", "n4"}, Silent: []string{"n3", "n5"}, Rounds: 2,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("evidence (-want +got):\n%s", diff)
	}
}

func TestBreakerBatchesVerdicts(t *testing.T) {
	var nodes []string
	for i := range 20 {
		nodes = append(nodes, fmt.Sprintf("n%d", i+1))
	}
	s := newScript(t, nodes...).wait(2 * time.Second)
	silent := nodes[10:18]
	for _, n := range silent {
		s.do(StreamClosed{n})
	}
	start := s.now
	lost := map[string]time.Duration{}
	for s.now.Sub(start) < 30*time.Second && len(lost) < len(silent) {
		s.wait(250 * time.Millisecond)
		for _, n := range silent {
			if s.m.nodes[n].probe == 0 || lost[n] != 0 {
				continue
			}
			v := s.last[n]
			helpers := map[string]Outcome{}
			for _, h := range v.Helpers {
				helpers[h] = Silent
				if slices.Contains(silent, h) {
					helpers[h] = Unknown
				}
			}
			for _, a := range s.m.Step(s.now, Probed{ID: v.ID, Self: Silent, Helpers: helpers, Confirmed: true}) {
				if w := s.describe(a); w == "lost "+n {
					lost[n] = s.now.Sub(start)
				}
			}
		}
	}
	if !slices.Contains(s.log, "slow: 4 suspects") {
		t.Errorf("no Slow action in %v", s.log)
	}
	if len(lost) != len(silent) {
		t.Fatalf("lost %d of %d after 30 s: %v", len(lost), len(silent), lost)
	}
	perWindow := map[time.Duration]int{}
	for n, at := range lost {
		if at < 5*time.Second {
			t.Errorf("%s lost after %v, before the breaker allows", n, at)
		}
		perWindow[at/(2*time.Second)]++
	}
	for w, count := range perWindow {
		if count > 2*3 {
			t.Errorf("%d lost within 2 s from %v on, want batches of 3", count, 2*w)
		}
	}
}
