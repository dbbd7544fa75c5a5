package consensus

import (
	"testing"
	"time"
)

func TestElectionBackoff(t *testing.T) {
	now := time.Unix(0, 0)
	p := newElectionBackoff(1)
	term := uint64(1)
	elect := func(after time.Duration) int {
		now = now.Add(after)
		term++
		p.observeTerm(now, term)
		return p.factor
	}
	for range 5 {
		if got := elect(20 * time.Second); got != 1 {
			t.Fatalf("occasional elections: factor = %d, want 1", got)
		}
	}
	now = now.Add(time.Minute)
	for i, want := range []int{1, 1, 1, 2, 4, 8, 8} {
		if got := elect(2 * time.Second); got != want {
			t.Errorf("consecutive election %d: factor = %d, want %d", i+1, got, want)
		}
	}
	if p.observeTerm(now, term) || p.observeTerm(now, term-1) {
		t.Error("an old term counted as an election")
	}
	for _, want := range []int{4, 2, 1} {
		if p.decay(now.Add(p.next(now) - time.Second)) {
			t.Error("factor decayed too early")
		}

		now = now.Add(p.next(now))
		if !p.decay(now) || p.factor != want {
			t.Errorf("after a minute without elections: factor = %d, want %d", p.factor, want)
		}
	}
	if p.next(now) != 0 {
		t.Error("decay is pending at factor 1")
	}
}

func TestStalledLeaderResumesWhileElectionsAreFrequent(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		c.startThree()
		for range churnElections + 3 { // raises the factor to its maximum
			old := c.leader()
			c.cut(old)
			c.leader(old)
			c.join(old)
			time.Sleep(time.Second)
		}
		leader := c.leader()
		for range maxResumes {
			term := leader.Term()
			c.cut(leader)
			c.within(time.Second, "the leader steps down", func() bool { return !leader.IsLeader() })
			c.join(leader)
			time.Sleep(1500 * time.Millisecond) // less than the other voters' timeout
			if !leader.IsLeader() || leader.Term() != term+1 {
				t.Fatalf("%s does not lead term %d", leader.name, term+1)
			}
		}
	})
}
