package consensus

import (
	"testing"
	"time"
)

// An idle leader sends only heartbeats, and sends them less often than raft does by default.
func TestIdleLeaderKeepsLeadership(t *testing.T) {
	quiet := func(c *Config, _ *[]Duty) { c.CommitTimeout = time.Minute } // only heartbeats
	nw := newNetwork()
	leader := nw.boot(t, "n1", t.TempDir(), withBootstrap, quiet)
	follower := nw.boot(t, "n2", t.TempDir(), quiet)
	nw.boot(t, "n3", t.TempDir(), quiet)
	awaitLeader(t, leader)
	for _, name := range []string{"n2", "n3"} {
		if err := leader.AddVoter(t.Context(), name, 0); err != nil {
			t.Fatal(err)
		}
	}
	for changed := follower.LeaderChanged(); follower.Leader() != "n1"; changed = follower.LeaderChanged() {
		<-changed
	}
	select {
	case <-follower.LeaderChanged():
		t.Errorf("follower's leader changed to %q", follower.Leader())
	case <-leader.LeaderChanged():
		t.Error("leader stepped down")
	case <-time.After(2 * time.Second): // several timeouts
	}
}

// A follower's state is only as fresh as the last commit index that it received, and heartbeats do
// not carry one.
func TestContactAccountsForCommitLag(t *testing.T) {
	const maxLag = 2 * 10 * time.Second
	quiet := func(c *Config, _ *[]Duty) { c.CommitTimeout = maxLag / 2 }
	nw := newNetwork()
	leader := nw.boot(t, "n1", t.TempDir(), withBootstrap, quiet)
	follower := nw.boot(t, "n2", t.TempDir(), quiet)
	awaitLeader(t, leader)
	if err := leader.AddVoter(t.Context(), "n2", 0); err != nil {
		t.Fatal(err)
	}
	for changed := follower.LeaderChanged(); follower.Leader() != "n1"; changed = follower.LeaderChanged() {
		<-changed
	}
	if age := time.Since(follower.Contact()); age < maxLag {
		t.Errorf("follower's Contact is %s old, want at least %s", age, maxLag)
	}
	if age := time.Since(leader.Contact()); age > time.Second {
		t.Errorf("leader's Contact is %s old, want the current time", age)
	}
}
