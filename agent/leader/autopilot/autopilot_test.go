package autopilot_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/consensus"
)

func TestVotersFollowNodes(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if got := w.Voters(); got != "n1 n2 n3" {
			t.Fatalf("voters %q, want all three", got)
		}
		if len(w.Prepared()) != 2 {
			t.Errorf("prepared %v, want n2 and n3, once each", w.Prepared())
		}
		w.Join("n4")
		time.Sleep(10 * time.Second)
		if got := w.Voters(); got != "n1 n2 n3" {
			t.Errorf("voters %q with a fourth node, want three", got)
		}
		w.PowerOff("n2")
		time.Sleep(40 * time.Second)
		if got := w.Voters(); got != "n1 n2 n3" {
			t.Errorf("voters %q while n2 may be rebooting, want no change", got)
		}
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if got := w.Voters(); got != "n1 n3 n4" {
			t.Errorf("voters %q after n2 died, want n4 in its place", got)
		}
		w.Restore("n2")
		time.Sleep(10 * time.Second)
		synctest.Wait()
		members, _, _ := w.Members()
		if diff := cmp.Diff([]consensus.Member{{Name: "n1", Voter: true}, {Name: "n3", Voter: true}, {Name: "n4", Voter: true}}, members); diff != "" {
			t.Errorf("members after n2 is back (-want +got):\n%s", diff)
		}
	})
}

func TestNewLeaderDoesNotExtendGraceOfDeadVoter(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		time.Sleep(10 * time.Second)
		w.Join("n4")
		w.PowerOff("n2")
		time.Sleep(30 * time.Second)

		w.StopLeader()
		w.StartLeader()
		time.Sleep(25 * time.Second)
		synctest.Wait()
		if got := w.Voters(); got != "n1 n3 n4" {
			t.Errorf("voters %q 55 s after n2 died, want n4 in its place", got)
		}
	})
}
