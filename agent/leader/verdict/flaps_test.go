package verdict

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

// flap makes n2 fail and recover, and returns how long it took to be declared lost.
func (s *script) flap() time.Duration {
	s.report("n2", "n3", "n4")
	start := s.now
	for s.m.nodes["n2"].state != Lost {
		s.wait(250*time.Millisecond).report("n2", "n3", "n4")
		if s.m.nodes["n2"].probe != 0 {
			s.answer("n2", Silent, 3, Silent)
		}
		if s.now.Sub(start) > 5*time.Minute {
			s.t.Fatalf("n2 is not lost after %v", s.now.Sub(start))
		}
	}
	took := s.now.Sub(start)
	s.members("n1", "n2=lost", "n3", "n4", "n5")
	s.do(StreamOpen{Node: "n2", Epoch: 1}).answer("n2", Alive, 3, Alive)
	s.members(five()...)
	return took
}

func TestFlappingDelaysGrow(t *testing.T) {
	s := newScript(t, five()...).wait(2 * time.Second)
	var took, trusted []time.Duration
	for range 6 {
		took = append(took, s.flap().Round(time.Second))
		trusted = append(trusted, max(s.m.nodes["n2"].flaps.until.Sub(s.now), 0).Round(time.Second))
	}
	want := "[1s 1s 1s 2s 8s 30s] [0s 0s 30s 2m0s 5m0s 5m0s]"
	if got := fmt.Sprint(took, " ", trusted); strings.ReplaceAll(got, "  ", " ") != want {
		t.Errorf("got declare and trust delays %s, want %s", got, want)
	}
	s.log = nil
	s.wait(5*time.Minute + time.Second)
	if !slices.Contains(s.log, "trust n2") {
		t.Errorf("five minutes later: %v, want n2 trusted", s.log)
	}
	s.wait(maxFlapPoints * flapLeak)
	if got := s.flap(); got > time.Second {
		t.Errorf("after ten idle minutes n2 is lost after %v, want no extra delay", got)
	}
}

func TestAtMostHalfAreDistrusted(t *testing.T) {
	s := newScript(t, five()...).wait(2 * time.Second)
	for _, name := range five()[1:] {
		for range 6 {
			s.m.flapped(s.now, s.m.nodes[name], 2)
		}
	}
	distrusted := 0
	for _, n := range s.m.nodes {
		if !n.flaps.until.IsZero() {
			distrusted++
		}
	}
	if distrusted != 2 {
		t.Errorf("%d of 5 nodes are distrusted, want 2 (at most half)", distrusted)
	}
}

func TestFlapsAreBoundedAndForgotten(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		var f flaps
		now := time.Unix(1000, 0)
		for range rapid.IntRange(0, 60).Draw(t, "times") {
			now = now.Add(time.Duration(rapid.IntRange(0, 300).Draw(t, "s")) * time.Second)
			before := f.declareDelay(now)
			excess := f.add(now, rapid.IntRange(1, 2).Draw(t, "points"))
			switch after := f.declareDelay(now); {
			case after < before:
				t.Fatalf("adding points reduced the delay from %v to %v", before, after)
			case after > maxDeclareDelay, backoff(baseTrustDelay, excess, maxTrustDelay) > maxTrustDelay:
				t.Fatalf("%d excess points: got delay %v, want at most %v", excess, after, maxDeclareDelay)
			}
		}
		if delay := f.declareDelay(now.Add(maxFlapPoints * flapLeak)); delay != 0 || f.points != 0 {
			t.Fatalf("after %v idle: got %d points and delay %v, want none", maxFlapPoints*flapLeak, f.points, delay)
		}
	})
}
