package consensus

import (
	"testing"
	"testing/synctest"
)

func TestOnlyMemberLeadsWithoutWaiting(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n := c.start("n1", newDisk(), withBootstrap)
		c.commit(c.leader(), put("a", "1", 0))
		n.stop()
		<-n.done

		n = c.start("n1", n.disk)
		c.within(n.cfg.HeartbeatTimeout/3, "n1 to lead", n.IsLeader)
		if got := body(n.Store(), "a"); got != "1" {
			t.Errorf("body after the restart = %q, want 1", got)
		}
	})
}

func TestOnlyVoterWithOtherMembersWaitsForTimeout(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n := c.start("n1", newDisk(), withBootstrap)
		c.start("n2", newDisk())
		if err := c.leader().AddNonvoter(t.Context(), "n2", 0); err != nil {
			t.Fatal(err)
		}
		n.stop()
		<-n.done

		n = c.start("n1", n.disk)
		synctest.Wait()
		if n.IsLeader() {
			t.Error("n1 leads before its timeout has expired")
		}
	})
}
