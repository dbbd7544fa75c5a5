package gossip

import (
	"slices"
	"testing"
	"time"
)

// pause skips the detector's next deadline by d.
func (r *harness) pause(d time.Duration) *harness {
	r.now = r.d.deadline().Add(d)
	return r.do(event{kind: evTick})
}

// starve pauses the process a number of times, while all heartbeats arrive.
func (r *harness) starve(pauses int) *harness {
	for range pauses {
		r.pause(400*time.Millisecond).heartbeat("n2", "n3")
	}
	return r
}

// detectionTime returns how long n2 must be silent to become suspect.
func (r *harness) detectionTime() time.Duration {
	start := r.heartbeat("n2").now
	for !slices.Contains(r.log, "silent n2") && r.now.Sub(start) < time.Minute {
		r.wait(10 * time.Millisecond)
	}
	return r.now.Sub(start)
}

func TestOverloadDelaysSuspicions(t *testing.T) {
	if got := newHarness(t).pause(time.Hour).detectionTime(); got != suspectAfter {
		t.Errorf("after one pause: detection took %v, want %v", got, suspectAfter)
	}
	if got := newHarness(t).starve(100).detectionTime(); got < 2*time.Second || got > suspectAfter+maxSlack {
		t.Errorf("while overloaded: detection took %v, want 2s to %v", got, suspectAfter+maxSlack)
	}
	if got := newHarness(t).starve(100).receive(16*time.Second, "n2", "n3").detectionTime(); got != suspectAfter {
		t.Errorf("after the overload: detection took %v, want %v", got, suspectAfter)
	}
}

func TestOverloadedObserverDoesNotProbeSlowPeers(t *testing.T) {
	r := newHarness(t).starve(10)
	for range 100 {
		r.wait(600 * time.Millisecond).starve(1)
	}
	if len(r.log) > 0 {
		t.Errorf("got %d probes and claims, want none", len(r.log))
	}
}
