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

// silence makes n2 silent for d. The first probe has the given outcome.
func (r *harness) silence(d time.Duration, outcome Outcome) *harness {
	const resultAt = probeAfter + peerProbeWindow
	r.log = nil
	r.heartbeat("n2").wait(resultAt).do(event{kind: evProbeResult, name: "n2", outcome: outcome})
	return r.wait(d - resultAt)
}

func TestSlowPeer(t *testing.T) {
	stalled := func() *harness { return newHarness(t).silence(time.Second, AgentGone).heartbeat("n2") }
	r := stalled()
	for i := range 100 {
		r.silence(2*time.Second, AgentGone)
		if slices.Contains(r.log, "gone n2") {
			t.Fatalf("stall %d of a slow peer caused a claim: %q", i, r.log)
		}
	}
	for name, tt := range map[string]struct {
		r    *harness
		want string
	}{
		"loses power":   {stalled().silence(suspectAfter, Silent), "silent n2"},
		"hangs":         {stalled().silence(suspectAfter+slowPeerSlack, AgentGone), "gone n2"},
		"has recovered": {stalled().receive(slowPeerMemory, "n2").silence(suspectAfter, AgentGone), "gone n2"},
	} {
		if !slices.Contains(tt.r.log, tt.want) {
			t.Errorf("peer %s: got %q, want %q", name, tt.r.log, tt.want)
		}
	}
}
