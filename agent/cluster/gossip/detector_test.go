package gossip

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// harness drives the detector of n1, which watches and is watched by n2 and n3.
type harness struct {
	t     *testing.T
	d     *detector
	start time.Time
	now   time.Time
	seq   uint64
	log   []string
	beats int
}

func newHarness(t *testing.T) *harness {
	r := &harness{t: t, d: newDetector("n1"), start: time.Unix(100, 0), now: time.Unix(100, 0)}
	r.do(event{kind: evView, ring: NewRing(names(3), nil)})
	return r
}

func (r *harness) do(ev event) *harness {
	for _, a := range r.d.step(r.now, ev, nil) {
		switch a.kind {
		case actHeartbeat:
			r.beats++
			if a.farewell {
				r.log = append(r.log, "farewell "+a.name)
			}
		case actProbe:
			r.log = append(r.log, "ask "+a.name)
		case actExchange:
			r.log = append(r.log, "meet "+a.name)
		case actAnnounce:
			r.log = append(r.log, fmt.Sprintf("%s %s", [...]string{"clear", "silent", "gone"}[a.claim], a.name))
		}
	}
	return r
}

func (r *harness) heartbeat(from ...string) *harness { return r.heartbeatAs(1, from...) }

func (r *harness) heartbeatAs(incarnation uint64, from ...string) *harness {
	for _, name := range from {
		r.seq++
		r.do(event{kind: evHeartbeat, name: name, incarnation: incarnation, seq: r.seq, view: r.d.ring.Hash()})
	}
	return r
}

// wait advances time by d, stepping at every deadline.
func (r *harness) wait(d time.Duration) *harness {
	for end := r.now.Add(d); ; {
		at := r.d.deadline()
		if at.IsZero() || at.After(end) {
			r.now = end
			return r
		}
		if !at.After(r.now) {
			r.t.Fatalf("deadline %v is not after now", at.Sub(r.start))
		}
		r.now = at
		r.do(event{kind: evTick})
	}
}

// receive advances time by d while the given nodes send heartbeats.
func (r *harness) receive(d time.Duration, from ...string) *harness {
	for range d / heartbeatInterval {
		r.wait(heartbeatInterval).heartbeat(from...)
	}
	return r
}

func TestDetector(t *testing.T) {
	tests := map[string]struct {
		run  func(r *harness) *harness
		want []string
	}{
		"no actions while heartbeats arrive": {
			func(r *harness) *harness { return r.receive(60*time.Second, "n2", "n3") }, nil,
		},
		"waits indefinitely for the first heartbeat": {
			func(r *harness) *harness { return r.receive(60*time.Second, "n3") }, nil,
		},
		"probes after one missed heartbeat, suspects after three, repeats": {
			func(r *harness) *harness { return r.heartbeat("n2", "n3").receive(1600*time.Millisecond, "n3") },
			[]string{"ask n2", "silent n2", "ask n2", "silent n2"},
		},
		"two missed heartbeats are not enough": {
			func(r *harness) *harness {
				return r.heartbeat("n2").wait(460 * time.Millisecond).heartbeat("n2").wait(150 * time.Millisecond)
			},
			[]string{"ask n2"},
		},
		"probe reply counts as a heartbeat": {
			func(r *harness) *harness {
				r.heartbeat("n2").wait(400 * time.Millisecond)
				r.do(event{kind: evProbeResult, name: "n2", incarnation: 1, seq: 5, outcome: Alive})
				return r.wait(150 * time.Millisecond)
			},
			[]string{"ask n2"},
		},
		"kernel reply is reported as agent gone": {
			func(r *harness) *harness {
				r.heartbeat("n2").wait(400 * time.Millisecond)
				return r.do(event{kind: evProbeResult, name: "n2", outcome: AgentGone}).wait(200 * time.Millisecond)
			},
			[]string{"ask n2", "gone n2"},
		},
		"change from gone to silent is reported immediately": {
			func(r *harness) *harness {
				r.heartbeat("n2").wait(400 * time.Millisecond)
				r.do(event{kind: evProbeResult, name: "n2", outcome: AgentGone}).wait(200 * time.Millisecond)
				return r.do(event{kind: evProbeResult, name: "n2", outcome: Silent})
			},
			[]string{"ask n2", "gone n2", "silent n2"},
		},
		"unknown probe outcome is ignored": {
			func(r *harness) *harness {
				r.heartbeat("n2").wait(400 * time.Millisecond)
				return r.do(event{kind: evProbeResult, name: "n2", outcome: Unknown}).wait(200 * time.Millisecond)
			},
			[]string{"ask n2", "silent n2"},
		},
		"heartbeat clears suspicion": {
			func(r *harness) *harness { return r.heartbeat("n2").wait(500 * time.Millisecond).heartbeat("n2") },
			[]string{"ask n2", "silent n2", "clear n2"},
		},
		"replayed heartbeat does not clear suspicion": {
			func(r *harness) *harness {
				r.heartbeat("n2").wait(500 * time.Millisecond)
				return r.do(event{kind: evHeartbeat, name: "n2", incarnation: 1, seq: 1}).do(event{kind: evHeartbeat, name: "n2", incarnation: 0, seq: 99})
			},
			[]string{"ask n2", "silent n2"},
		},
		"restarted agent resets the sequence": {
			func(r *harness) *harness {
				r.heartbeat("n2").wait(500 * time.Millisecond).do(event{kind: evHeartbeat, name: "n2", incarnation: 2, seq: 1})
				r.do(event{kind: evHeartbeat, name: "n2", incarnation: 1, seq: 1000}) // replay from the old incarnation
				for range 10 {
					r.wait(heartbeatInterval).heartbeatAs(2, "n2")
				}
				return r
			},
			[]string{"ask n2", "silent n2", "clear n2"},
		},
		"probe reply can lower the incarnation": {
			func(r *harness) *harness {
				r.heartbeatAs(9, "n2").wait(500*time.Millisecond).heartbeatAs(1, "n2")
				r.do(event{kind: evProbeResult, name: "n2", incarnation: 1, seq: 2, outcome: Alive})
				return r.receive(time.Second, "n2")
			},
			[]string{"ask n2", "silent n2", "clear n2"},
		},
		"reports to a new leader immediately": {
			func(r *harness) *harness {
				return r.heartbeat("n2").wait(500 * time.Millisecond).do(event{kind: evLeader})
			},
			[]string{"ask n2", "silent n2", "silent n2"},
		},
		"local pause extends deadlines": {
			func(r *harness) *harness {
				r.receive(time.Second, "n2", "n3")
				r.now = r.now.Add(5 * time.Second)
				return r.do(event{kind: evTick}).receive(time.Second, "n2", "n3")
			},
			[]string{"ask n2", "ask n3"},
		},
		"local pause is detected on a packet too": {
			func(r *harness) *harness {
				r.receive(time.Second, "n2", "n3")
				r.now = r.now.Add(5 * time.Second)
				return r.heartbeat("n3").receive(time.Second, "n2", "n3")
			},
			[]string{"ask n2"},
		},
		"deadlines are extended only by the pause": {
			func(r *harness) *harness {
				r.receive(time.Second, "n2", "n3")
				r.now = r.now.Add(5 * time.Second)
				return r.do(event{kind: evTick}).wait(600 * time.Millisecond)
			},
			[]string{"ask n2", "ask n3", "silent n2", "silent n3"},
		},
		"node removed from the ring is not suspected": {
			func(r *harness) *harness {
				r.heartbeat("n2", "n3").do(event{kind: evView, ring: NewRing([]string{"n1", "n3"}, nil)})
				return r.receive(5*time.Second, "n3")
			},
			nil,
		},
		"exchanges membership when rings keep differing": {
			func(r *harness) *harness {
				for i := range 40 {
					r.wait(heartbeatInterval).heartbeat("n3")
					r.seq++
					r.do(event{kind: evHeartbeat, name: "n2", incarnation: 1, seq: r.seq, view: 1 + uint64(i)})
				}
				return r
			},
			[]string{"meet n2"},
		},
		"single node is idle": {
			func(r *harness) *harness {
				r.heartbeat("n2", "n3").do(event{kind: evView, ring: NewRing([]string{"n1"}, nil)})
				r.wait(5 * time.Second)
				if !r.d.deadline().IsZero() {
					r.t.Error("a single node has a deadline")
				}
				return r
			},
			nil,
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			if diff := cmp.Diff(tt.want, sortedRuns(tt.run(newHarness(t)).log)); diff != "" {
				t.Errorf("actions (-want +got):\n%s", diff)
			}
		})
	}
}

// sortedRuns sorts each run of identical actions by node, because the order of peers is arbitrary.
func sortedRuns(log []string) []string {
	verb := func(s string) string { return s[:len(s)-2] }
	for i := 0; i < len(log); {
		j := i
		for j < len(log) && verb(log[j]) == verb(log[i]) {
			j++
		}
		slices.Sort(log[i:j])
		i = j
	}
	return log
}

func TestDetectorHasNoExtraWakeups(t *testing.T) {
	r := newHarness(t).receive(time.Second, "n2", "n3")
	steps := 0
	for begin := r.now; r.now.Sub(begin) < 10*time.Second; {
		next := r.d.deadline()
		r.now = next
		r.do(event{kind: evTick})
		steps++
		r.heartbeat("n2", "n3")
	}
	if want := int(10*time.Second/heartbeatInterval) + 1; steps > want {
		t.Errorf("got %d wakeups in 10s, want at most %d", steps, want)
	}
}

func TestFormerObserverReceivesFarewells(t *testing.T) {
	r := newHarness(t)
	big := names(40)
	r.do(event{kind: evView, ring: NewRing(big, nil)})
	old := NewRing(names(3), nil).Observers("n1")
	dropped := slices.DeleteFunc(old, func(n string) bool { return NewRing(big, nil).Observes(n, "n1") })
	if len(dropped) == 0 {
		t.Fatal("the rings do not differ; choose other names")
	}
	r.wait(10 * time.Second)
	counts := map[string]int{}
	for _, line := range r.log {
		counts[line]++
	}
	for _, name := range dropped {
		if got := counts["farewell "+name]; got < 15 || got > 21 {
			t.Errorf("got %d farewells to %s, want 15 to 21", got, name)
		}
	}
}

func TestNoSuspicionAfterFarewell(t *testing.T) {
	r := newHarness(t).heartbeat("n2")
	r.do(event{kind: evHeartbeat, name: "n2", incarnation: 1, seq: 50, farewell: true})
	r.wait(10 * time.Second)
	if len(r.log) > 0 {
		t.Errorf("got actions %v after a farewell, want none", r.log)
	}
}

// TestDetectorSimulation runs the detectors of a 40-node cluster without a network, for six minutes
// with 5% loss and one failure per minute.
func TestDetectorSimulation(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs on one goroutine, so the race detector has nothing to find")
	}
	const size, duration = 40, 6 * time.Minute
	rng := rand.New(rand.NewPCG(3, 9))
	ring := NewRing(names(size), nil)
	start := time.Unix(0, 0)
	detectors := map[string]*detector{}
	seq := map[string]uint64{}
	dead := map[string]time.Time{}
	claims := newClaims()
	falseAlarms := 0
	steps := 0
	var perform func(now time.Time, self string, actions []action)
	step := func(now time.Time, name string, ev event) {
		steps++
		perform(now, name, detectors[name].step(now, ev, nil))
	}
	perform = func(now time.Time, self string, actions []action) {
		for _, a := range actions {
			switch a.kind {
			case actHeartbeat:
				seq[self]++
				if rng.Float64() >= 0.05 && dead[a.name].IsZero() {
					step(now, a.name, event{kind: evHeartbeat, name: self, incarnation: 1, seq: seq[self], view: ring.Hash()})
				}
			case actProbe: // two pings, each of which may be lost in either direction
				if rng.Float64() >= 0.0975*0.0975 && dead[a.name].IsZero() {
					seq[a.name]++
					step(now, self, event{kind: evProbeResult, name: a.name, incarnation: 1, seq: seq[a.name], outcome: Alive})
				}
			case actAnnounce:
				seq[self]++
				claims.put(now, claim{observer: self, incarnation: 1, seq: seq[self], node: a.name, nodeIncarnation: a.incarnation, kind: a.claim})
				if claims.quorumClaim(now, a.name, 1) == claimSilent && dead[a.name].IsZero() {
					falseAlarms++
				}
			}
		}
	}
	for _, name := range names(size) {
		detectors[name] = newDetector(name)
	}
	for _, name := range names(size) {
		step(start.Add(time.Duration(rng.Int64N(int64(heartbeatInterval)))), name, event{kind: evView, ring: ring})
	}
	found := map[string]time.Duration{}
	for now := start; now.Sub(start) < duration; now = now.Add(time.Millisecond) {
		for _, name := range ring.Names() {
			if !dead[name].IsZero() {
				if claims.quorumClaim(now, name, 1) == claimSilent && found[name] == 0 {
					found[name] = now.Sub(dead[name])
				}
				continue
			}
			if at := detectors[name].deadline(); !now.Before(at) {
				step(now, name, event{kind: evTick})
			}
		}
		if now.Sub(start)%time.Minute == 0 && now.After(start) {
			dead[ring.Names()[rng.IntN(size)]] = now
		}
	}
	if falseAlarms > 0 {
		t.Errorf("two observers suspected a live node %d times", falseAlarms)
	}
	for name, at := range dead {
		if after := found[name]; after == 0 || after > 600*time.Millisecond {
			t.Errorf("%s died at %v and was suspect after %v, want within 600 ms", name, at.Sub(start), after)
		}
	}
	t.Logf("%d steps, %d deaths", steps, len(dead))
}
