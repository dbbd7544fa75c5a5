package agenttest

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Deterministic regression tests for bugs that the simulation found.

func TestVoterDemotedWhileOffRecovers(t *testing.T) {
	t.Parallel()
	inCluster(t, 4, func(c *Cluster) {
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: deployment("web", 6, 1)}))
		})
		var victim *Machine
		if !c.eventually(time.Minute, "there are three voters", func() string {
			for _, m := range c.machines {
				if c.isVoter(m) && m != c.leader() {
					victim = m
				}
			}
			return c.settled()
		}) {
			return
		}
		c.PowerOff(victim)
		c.eventually(time.Minute, "the voter is replaced", func() string {
			if c.isVoter(victim) {
				return victim.Name + " is still a voter"
			}
			return ""
		})
		c.Start(victim)
		c.eventually(time.Minute, "the cluster is healthy", c.settled)
	})
}

// The first node must persist the other voters, although they were not voters when they joined.
// Otherwise, if the first node is removed from Raft while it is down, it has no peer to contact.
func TestFirstNodePersistsVoters(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.eventually(time.Minute, "there are three voters", c.settled)
		time.Sleep(10 * time.Second)
		id, err := identity.Load(filepath.Join(c.machines[0].dir, "identity"))
		if err != nil {
			c.fail("%v", err)
			return
		}
		if got := len(id.Peers()); got != 2 {
			c.fail("got %d persisted voters, want 2", got)
		}
	})
}

// While a voter is paused, it is demoted and leadership moves to a node that was not a member
// before. When the paused node resumes, it must not keep trusting its stale state, in which it is
// still a voter and the new leader is unknown.
func TestPausedVoterRecoversAfterMembershipChange(t *testing.T) {
	t.Parallel()
	inCluster(t, 5, func(c *Cluster) {
		c.eventually(time.Minute, "there are three voters", c.settled)
		var old []*Machine
		for _, m := range c.machines {
			if c.isVoter(m) {
				old = append(old, m)
			}
		}
		paused := old[0]
		if paused == c.leader() {
			paused = old[1]
		}
		c.Pause(paused)
		for _, m := range old { // one at a time, until no original voter is the leader
			if m == paused {
				continue
			}
			c.eventually(time.Minute, "the paused voter is demoted", func() string { return c.demoted(paused) })
			c.Kill(m)
			c.advance(replacementTime)
			c.Start(m)
			c.advance(15 * time.Second)
		}
		c.Resume(paused)
		c.eventually(time.Minute, "the cluster is healthy", c.settled)
	})
}

// demoted returns "" once there is a leader and paused is not a voter.
func (c *Cluster) demoted(paused *Machine) string {
	if c.leader() == nil || c.isVoter(paused) {
		return "the paused node is still a voter, or there is no leader"
	}
	return ""
}

// One voter gives up its vote just after another has failed, before the leader notices the failure.
// The remaining voters must still have a quorum.
func TestVoterIsReplacedDuringUnnoticedFailure(t *testing.T) {
	t.Parallel()
	inCluster(t, 4, func(c *Cluster) {
		c.eventually(time.Minute, "there are three voters", c.settled)
		c.advance(10 * time.Second) // a spare must have been up for a while

		leader := c.leader()
		followers := slices.DeleteFunc(c.up(), func(m *Machine) bool { return m == leader || !c.isVoter(m) })
		failed, leaving := followers[0], followers[1]
		c.PowerOff(failed)

		p := c.newClient(0, leader)
		defer p.close()
		_, err := p.Patch(c.t.Context(), &skeinv1.PatchRequest{
			Object:     &skeinv1.ObjectRef{Kind: object.KindNode, Name: leaving.Name},
			MergePatch: fmt.Appendf(nil, `{"metadata": {"labels": {%q: "never"}}}`, object.LabelVoter),
		})
		if err != nil {
			c.fail("label %s: %v", leaving.Name, err)
			return
		}

		c.advance(15 * time.Second)
		if c.leader() == nil {
			c.fail("the cluster has no leader, although only %s is down", failed.Name)
		}
	})
}

// The first node is killed after it appends a second voter to its log, but before it replicates the
// entry. After the restart, it needs the second voter's vote, so it must find that voter's address
// and accept connections from it.
func TestFirstNodeFindsUncommittedVoter(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		first := c.machines[0]
		if !c.eventually(time.Minute, "a second voter is added", func() string {
			for range 10_000 {
				members, _, err := first.proc.current().Consensus().Members()
				if err != nil {
					return err.Error()
				}
				if voters, _ := c.voters(members); voters > 1 {
					c.Kill(first)
					return ""
				}
				time.Sleep(10 * time.Microsecond)
			}
			return "the first node is the only voter"
		}) {
			return
		}
		c.Start(first)
		c.eventually(time.Minute, "the cluster is healthy", c.settled)
	})
}

// A returning member must accept a leader that joined Raft while the member was down. The member's
// log does not list that leader, and no other node will update the log.
func TestReturningMemberAcceptsUnknownLeader(t *testing.T) {
	t.Parallel()
	inCluster(t, 4, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		var victim, fresh *Machine
		for _, m := range c.machines {
			switch {
			case !c.isVoter(m):
				fresh = m
			case m != c.leader():
				victim = m
			}
		}
		c.PowerOff(fresh) // the victim's log does not list fresh as a member
		c.PowerOff(victim)
		c.Start(fresh)
		c.eventually(time.Minute, "the voter is replaced", func() string {
			if !c.isVoter(fresh) {
				return fresh.Name + " is not a voter"
			}
			return ""
		})
		first := c.leader()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := first.proc.current().Consensus().TransferLeadership(ctx, fresh.Name); err != nil {
			c.fail("%v", err)
			return
		}
		c.Start(victim)
		c.eventually(time.Minute, "the returning member follows the new leader", func() string {
			if c.leader() != fresh {
				return fresh.Name + " is not the leader"
			}
			a := victim.proc.current()
			if a == nil {
				return victim.Name + " is not up"
			}
			if got := a.Consensus().Leader(); got != fresh.Name {
				return fmt.Sprintf("%s considers %q the leader", victim.Name, got)
			}
			return ""
		})
	})
}

// Nodes outside Raft must learn about voters that are added later. In a new cluster, they initially
// know only the first node. If that node is lost, they must still find the leader and accept
// promotion.
func TestNonVoterSurvivesLossOfSeed(t *testing.T) {
	t.Parallel()
	inCluster(t, 5, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		c.advance(10 * time.Second)
		c.PowerOff(c.machines[0])
		for _, m := range c.machines[1:] {
			c.eventually(20*time.Second, m.Name+" serves requests", func() string { return c.serves(m) })
		}
		c.eventually(time.Minute, "the voter is replaced", func() string {
			if c.leader() == nil || !c.isVoter(c.machines[3]) && !c.isVoter(c.machines[4]) {
				return "neither of the two other nodes is a voter"
			}
			return ""
		})
	})
}

// The first node of a new cluster is lost right after other nodes become voters. Non-voters must
// have learned about the new voters by then.
func TestNonVoterSurvivesEarlyLossOfFirstNode(t *testing.T) {
	t.Parallel()
	inCluster(t, 5, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		c.advance(500 * time.Millisecond)
		c.PowerOff(c.machines[0])
		for _, m := range c.machines[1:] {
			c.eventually(20*time.Second, m.Name+" serves requests", func() string { return c.serves(m) })
		}
	})
}

// A node outside Raft stores no tokens, but it must not reject a joining node's token as unknown.
func TestJoinThroughNonVoter(t *testing.T) {
	t.Parallel()
	inCluster(t, 4, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		nonVoter := c.machines[slices.IndexFunc(c.machines, func(m *Machine) bool { return !c.isVoter(m) })]
		m := c.add(5, t.TempDir())
		m.start(false, []string{nonVoter.addr.String()}, c.token)
		c.eventually(time.Minute, "the node has joined", c.settled)
		if m.starts != 1 {
			c.fail("the first join attempt was rejected")
		}
	})
}
