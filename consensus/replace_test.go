package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

func TestReplaceVoterPromotesAndDemotesInAdjacentEntries(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, _, n3 := c.startThree()
		c.start("n4", newDisk())
		c.cut(n3)
		check(t, n1.AddNonvoter(t.Context(), "n4", 0))
		_, added, err := n1.Members()
		check(t, err)

		// The stalled disk lets transactions queue up behind the promotion.
		n1.disk.hang()
		var calls sync.WaitGroup
		calls.Go(func() {
			if err := n1.ReplaceVoter(t.Context(), "n3", "n4", added); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(time.Millisecond)
		for i := range 10 {
			calls.Go(func() {
				if _, err := n1.Commit(t.Context(), put(fmt.Sprint("p", i), "body", 0)); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(time.Millisecond)
		n1.disk.heal()
		calls.Wait()

		got := [][]string{votersAt(t, n1, added+1), votersAt(t, n1, added+2)}
		want := [][]string{{"n1", "n2", "n3", "n4"}, {"n1", "n2", "n4"}}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("voters of the next two entries (-want +got):\n%s", diff)
		}
	})
}

func TestFailedReplacementResumesTransactions(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, _, _ := c.startThree()
		const staleIndex = 1
		if err := n1.ReplaceVoter(t.Context(), "n3", "n4", staleIndex); err == nil {
			t.Fatal("ReplaceVoter with a stale index succeeded")
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := n1.Commit(ctx, put("web", "body", 0))
		check(t, err)
	})
}

// Three of four voters remain, and each is needed for a quorum. If only the departing voter had the
// change, it would neither start an election nor vote for the shorter logs of the others.
func TestLeaderIsLostWhileOnlyTheDepartingVoterIsReachable(t *testing.T) {
	changes := map[string]func(*Node, context.Context, string, uint64) error{
		"demote": (*Node).Demote,
		"remove": (*Node).Remove,
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				n1, _, _ := c.startThree()
				c.start("n4", newDisk())
				check(t, n1.AddVoter(t.Context(), "n4", 0))

				n1.net.Disconnect("n2")
				n1.net.Disconnect("n4")
				time.Sleep(20 * time.Millisecond) // for the pipelines to close
				result := make(chan error)
				go func() { result <- change(n1.Node, t.Context(), "n3", 0) }()
				time.Sleep(50 * time.Millisecond)
				c.cut(n1)

				if err := <-result; !errors.Is(err, ErrUncertain) {
					t.Errorf("the change returned %v, want ErrUncertain", err)
				}
				c.commit(c.leader(n1), put("web", "body", 0))
			})
		})
	}
}

// Raft sends a removed member its removal only once.
func TestRemovedVoterLearnsOfItsRemoval(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, n2, n3 := c.startThree()

		n2.disk.hang()
		time.AfterFunc(50*time.Millisecond, n2.disk.heal)
		check(t, n1.Remove(t.Context(), "n3", 0))

		c.within(time.Second, "n3 has its removal", func() bool {
			members, _, _ := n3.Members()
			return slices.Equal(members, []Member{{Name: "n1", Voter: true}, {Name: "n2", Voter: true}})
		})
	})
}

// votersAt returns the voters that an entry configures, or nil for another type of entry.
func votersAt(t *testing.T, n *testNode, index uint64) (voters []string) {
	t.Helper()
	var entry raft.Log
	check(t, n.disk.GetLog(index, &entry))
	if entry.Type != raft.LogConfiguration {
		return nil
	}

	for _, s := range raft.DecodeConfiguration(entry.Data).Servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, string(s.ID))
		}
	}
	slices.Sort(voters)
	return voters
}
