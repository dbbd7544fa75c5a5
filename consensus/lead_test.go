package consensus

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestDutyTermsDoNotOverlap(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		terms := newTerms(t)
		// Duties take longer to stop than an election takes.
		c.startThree(terms.duty(2 * time.Second))
		for range 20 {
			n := c.leader()
			c.cut(n)
			c.leader(n)
			c.join(n)
			time.Sleep(500 * time.Millisecond)
		}
		if got := terms.count(); got < 15 {
			t.Errorf("got %d terms in 20 elections, want at least 15: %v", got, terms.seen)
		}
	})
}

func TestRegainedLeadershipIsNewTerm(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		terms := newTerms(t)
		n1, n2, n3 := c.startThree(terms.duty(0))
		c.waitApplied(c.commit(n1, put("a", "1", 0)), n2, n3)
		waitTerms := func(n int) {
			t.Helper()
			c.within(10*time.Second, "a duty to start in each term", func() bool { return terms.count() == n })
		}
		waitTerms(1)
		for i := range 3 {
			handOver(t, n1, "n2")
			waitTerms(2*i + 2)
			handOver(t, n2, "n1")
			waitTerms(2*i + 3)
		}
		time.Sleep(time.Second)
		if got := terms.count(); got != 7 {
			t.Errorf("got %d terms for 7 elections, want 7: %v", got, terms.seen)
		}
	})
}

// handOver transfers leadership, with retries. Raft rejects a transfer until it knows the target's
// progress, and right after an election it does not know that yet.
func handOver(t *testing.T, from *testNode, to string) {
	t.Helper()
	var err error
	for range 100 {
		if err = from.TransferLeadership(t.Context(), to); err == nil || !from.IsLeader() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatalf("transfer leadership to %s: %v", to, err)
}

func TestDutySeesEarlierCommits(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		var n [4]*testNode
		saw := make(chan string, 8)
		prepare := func(cfg *Config, duties *[]Duty) {
			name := cfg.Name
			*duties = append(*duties, func(ctx context.Context, _ uint64) error {
				if name != "n1" {
					saw <- body(c.nodes[name].Store(), "a")
				}
				<-ctx.Done()
				return nil
			})
		}
		n[1], n[2], n[3] = c.startThree(prepare)
		for range 50 {
			c.commit(n[1], put("b", "x", -1))
		}
		c.commit(n[1], put("a", "last", -1))
		c.cut(n[1])
		if got := <-saw; got != "last" {
			t.Errorf(`new leader's duty saw a = %q, want "last"`, got)
		}
	})
}

func TestStopTransfersLeadership(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		terms := newTerms(t)
		n1, n2, n3 := c.startThree(terms.duty(0))
		c.waitApplied(c.commit(n1, put("a", "1", 0)), n2, n3)
		time.Sleep(time.Second)
		start := time.Now()
		n1.stop()
		next := c.leader(n1)
		if took := time.Since(start); took > 250*time.Millisecond {
			t.Errorf("leadership transfer took %v, want less than an election timeout", took)
		}
		<-n1.done
		c.commit(next, put("a", "2", -1))
		if _, err := n1.Commit(t.Context(), put("a", "3", -1)); !errors.Is(err, ErrNotLeader) {
			t.Errorf("Commit on a stopped node = %v, want ErrNotLeader", err)
		}
		if err := n1.Confirm(t.Context()); !errors.Is(err, ErrNotLeader) {
			t.Errorf("Confirm on a stopped node = %v, want ErrNotLeader", err)
		}
	})
}

func TestStopSkipsUnreachableVoter(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, n2, n3 := c.startThree()
		c.waitApplied(c.commit(n1, put("a", "1", 0)), n2, n3)
		c.cut(n2)
		time.Sleep(time.Second)
		start := time.Now()
		n1.stop()
		<-n1.done
		if took := time.Since(start); took > 250*time.Millisecond {
			t.Errorf("stop took %v, want it to skip the unreachable voter", took)
		}
		c.join(n2)
		c.cut(n1)
		c.leader(n1)
	})
}

func TestTransferRejectedWhileEarlierOnePending(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, n2, n3 := c.startThree()
		c.waitApplied(c.commit(n1, put("a", "1", 0)), n2, n3)
		time.Sleep(time.Second)
		c.cut(n2)
		if err := n1.TransferLeadership(t.Context(), "n2"); err == nil || errors.Is(err, errTransferPending) {
			t.Errorf("first transfer to an unreachable voter = %v, want an error from raft", err)
		}
		synctest.Wait() // raft reports a failed transfer before it accepts writes again
		c.commit(n1, put("a", "2", -1))
		_ = n1.TransferLeadership(t.Context(), "n2") // records the entry that n2 is missing
		synctest.Wait()
		if err := n1.TransferLeadership(t.Context(), "n2"); !errors.Is(err, errTransferPending) {
			t.Errorf("repeated transfer = %v, want %v", err, errTransferPending)
		}
		c.join(n2)
		c.waitApplied(c.commit(n1, put("a", "3", -1)), n2)
		time.Sleep(time.Second)
		handOver(t, n1, "n2")
	})
}

func TestDutyErrorStopsRun(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		broken := errors.New("broken")
		n := c.start("n1", newDisk(), withBootstrap, withDuty(func(context.Context, uint64) error { return broken }))
		<-n.done
		if !errors.Is(n.err, broken) {
			t.Errorf("Run returned %v, want %v", n.err, broken)
		}
		n.err = nil
	})
}

func TestDutyMayReturnEarly(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n := c.start("n1", newDisk(), withBootstrap, withDuty(func(context.Context, uint64) error { return nil }))
		c.leader()
		time.Sleep(time.Minute)
		c.commit(n, put("a", "1", 0))
	})
}

func TestLeaderStepsDownOnStalledWrite(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		terms := newTerms(t)
		n1, n2, n3 := c.startThree(terms.duty(0))
		c.waitApplied(c.commit(n1, put("a", "1", 0)), n2, n3)
		n1.disk.hang()
		uncertain := make(chan error, 1)
		go func() {
			_, err := n1.Commit(t.Context(), put("a", "2", -1))
			uncertain <- err
		}()
		start := time.Now()
		next := c.leader(n1)
		if took := time.Since(start); took < 2*time.Second || took > 5*time.Second {
			t.Errorf("new leader took %v, want 2s plus an election", took)
		}
		if !n1.Stalled() || next.Stalled() {
			t.Errorf("Stalled() = %v on n1, and on %s = %v; want true and false", n1.Stalled(), next.name, next.Stalled())
		}
		if n1.IsLeader() || n1.Leader() == "n1" {
			t.Error("node with a stalled disk still considers itself the leader")
		}
		c.commit(next, put("a", "3", -1))
		n1.disk.heal()
		if err := <-uncertain; !errors.Is(err, ErrUncertain) {
			t.Errorf("stalled Commit = %v, want ErrUncertain", err)
		}
		c.within(10*time.Second, "the old leader to follow the new one", func() bool {
			return body(n1.Store(), "a") == "3" && n1.Leader() == next.name
		})
	})
}

func TestSingleVoterWaitsForStalledDisk(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n := c.start("n1", newDisk(), withBootstrap)
		c.leader()
		n.disk.hang()
		done := make(chan struct{})
		go func() {
			defer close(done)
			c.commit(n, put("a", "1", 0))
		}()
		time.Sleep(time.Minute)
		n.disk.heal()
		<-done
	})
}

// A leader that is stopped before its stalled write is detected has already started a leadership
// transfer. When the disk recovers, raft steps down, and followLeadership must still be running to
// receive the notification.
func TestRaftShutsDownWhenDiskRecoversAfterRun(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, _, _ := c.startThree()
		n1.disk.hang()
		go func() { _, _ = n1.Commit(t.Context(), put("a", "1", 0)) }()
		time.Sleep(time.Second)
		n1.stop()
		<-n1.done
		if n1.err == nil {
			t.Error("Run returned nil with a stalled disk, want an error")
		}
		n1.err = nil
		n1.disk.heal()
		time.Sleep(time.Minute)
		if n1.raft.Load() != nil {
			t.Error("raft is still running a minute after the disk recovered")
		}
	})
}

func TestStopDoesNotWaitForStalledDisk(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, _, _ := c.startThree()
		n1.disk.hang()
		go func() { _, _ = n1.Commit(t.Context(), put("a", "1", 0)) }()
		time.Sleep(3 * time.Second)
		n1.stop()
		<-n1.done
		if n1.err == nil {
			t.Error("Run returned nil with goroutines still running, want an error")
		}
		n1.err = nil
	})
}

func TestOpenRejectsInvalidConfig(t *testing.T) {
	_, transport := raft.NewInmemTransport("n1")
	d := newDisk()
	for name, cfg := range map[string]Config{
		"no name":                 {Log: d, Stable: d, Snapshots: d.snaps, Transport: transport},
		"no stores":               {Name: "n1", Transport: transport},
		"wrong transport address": {Name: "n2", Log: d, Stable: d, Snapshots: d.snaps, Transport: transport},
	} {
		if _, err := Open(cfg); err == nil {
			t.Errorf("%s: Open succeeded, want an error", name)
		}
	}
}
