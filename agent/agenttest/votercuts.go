package agenttest

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// voterRebootTime is how long a voter can be down without being replaced.
	voterRebootTime = 40 * time.Second
	// replacementTime is how long a cluster may take to replace a voter that has lost power.
	replacementTime = 80 * time.Second
	// replacementSteps counts the membership changes that replace a voter: the spare is added and
	// promoted, and the voter is demoted and removed.
	replacementSteps = 4
	// syncLatency separates the membership changes in time, so that polling sees each of them.
	syncLatency    = 2 * time.Millisecond
	membershipPoll = 200 * time.Microsecond
)

// A departure is the reason for which a voter is replaced.
type departure string

const (
	losesPower departure = "power"
	isLabeled  departure = "label"
	isRemoved  departure = "removal"
)

// A voterCut cuts the leader's power while it replaces a voter.
type voterCut struct {
	departure departure
	step      int           // the membership change that the leader has just appended, from 1
	delay     time.Duration // from that append to the cut
	lag       time.Duration // of the leader's traffic to the other voters, but not to the spares
}

// drawVoterCut runs a random voterCut, if the cluster has a node to spare.
func (c *Cluster) drawVoterCut(seed uint64) {
	random := rand.New(rand.NewPCG(seed, 17))
	cut := voterCut{
		departure: []departure{losesPower, losesPower, isLabeled}[random.IntN(3)],
		step:      1 + random.IntN(replacementSteps),
		delay:     time.Duration(random.IntN(8000)) * time.Microsecond,
		lag:       time.Duration(random.IntN(2)) * 10 * time.Millisecond,
	}
	if len(c.up()) >= 4 {
		c.cutDuringVoterChange(cut)
	}
}

// cutDuringVoterChange checks that the other nodes elect a leader after the cut, although the old
// leader stays off. The cluster needs a node that is not a voter.
func (c *Cluster) cutDuringVoterChange(cut voterCut) {
	if !c.within(time.Minute, "all members are running voters", c.votersSteady) {
		return
	}
	leader := c.leader()
	victim := c.follower()
	c.trace.add("FATE", "replace %s (%s), and power off %s at step %d", victim.Name, cut.departure, leader.Name, cut.step)

	defer c.heal()
	for _, m := range c.up() {
		m.disk.SetLatency(syncLatency)
		defer m.disk.SetLatency(0)
		if m != leader && c.isVoter(m) {
			c.net.SetLag(leader.addr.Addr(), m.addr.Addr(), cut.lag)
		}
	}

	ctx, cancel := context.WithCancel(c.t.Context())
	defer cancel()
	watch := c.watchMembership(leader)
	c.depart(ctx, leader, victim, cut.departure)
	for step := 1; step <= cut.step; step++ {
		if step == replacementSteps {
			c.Start(victim) // a member is removed only after it has learned of its demotion
		}
		if !watch.awaitChange() {
			break
		}
	}

	time.Sleep(cut.delay)
	c.PowerOff(leader)
	c.Start(victim)
	c.within(30*time.Second, "a leader is elected without "+leader.Name, func() string {
		if c.leader() == nil {
			return "there is no leader"
		}
		return ""
	})

	c.Start(leader)
	c.awaitHealthy(leader)
	if cut.departure == isLabeled {
		c.within(30*time.Second, victim.Name+" may vote again", func() string {
			return errorText(c.labelVoter(ctx, leader, victim, "null"))
		})
	}
}

// depart gives the leader a reason to replace victim.
func (c *Cluster) depart(ctx context.Context, leader, victim *Machine, why departure) {
	switch why {
	case losesPower:
		c.PowerOff(victim)
		c.advance(voterRebootTime)
		c.checkStillVoter(victim)
	case isLabeled:
		go func() { c.trace.add("FATE", "label %s: %v", victim.Name, c.labelVoter(ctx, leader, victim, `"never"`)) }()
	case isRemoved:
		p := c.newClient(0, leader)
		go func() {
			defer p.close()
			_, err := p.RemoveNode(ctx, &skeinv1.RemoveNodeRequest{Node: victim.Name, Force: true})
			c.trace.add("FATE", "remove %s: %v", victim.Name, err)
		}()
	}
}

// labelVoter sets the label that excludes a node from the voters to a JSON value.
func (c *Cluster) labelVoter(ctx context.Context, via, node *Machine, value string) error {
	p := c.newClient(0, via)
	defer p.close()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	return errOf(p.Patch(ctx, &skeinv1.PatchRequest{
		Object:     &skeinv1.ObjectRef{Kind: object.KindNode, Name: node.Name},
		MergePatch: []byte(`{"metadata": {"labels": {"` + object.LabelVoter + `": ` + value + `}}}`),
	}))
}

// votersSteady returns "" if no change of voters is due or under way.
func (c *Cluster) votersSteady() string {
	leader := c.leader()
	if leader == nil {
		return "there is no leader"
	}
	members, _, err := leader.proc.current().Consensus().Members()
	if err != nil {
		return err.Error()
	}

	_, healthy := c.voters(members)
	if healthy != len(members) || !slices.Contains([]int{3, 5}, healthy) {
		return "a member is down or has no vote, or a voter is missing"
	}
	return ""
}

// A membershipWatch follows the membership in the log of a leader.
type membershipWatch struct {
	cluster *Cluster
	leader  *Machine
	index   uint64
}

func (c *Cluster) watchMembership(leader *Machine) *membershipWatch {
	w := &membershipWatch{cluster: c, leader: leader}
	w.index = w.latest()
	return w
}

func (w *membershipWatch) latest() uint64 {
	_, index, _ := w.leader.proc.current().Consensus().Members() // a voter always has members
	return index
}

// awaitChange waits until the leader has appended a membership change, committed or not. It returns
// false if there is none, or the node no longer leads.
func (w *membershipWatch) awaitChange() bool {
	const timeout = replacementTime - voterRebootTime
	for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(membershipPoll) {
		if !w.leader.proc.current().Consensus().IsLeader() {
			return false
		}
		if index := w.latest(); index != w.index {
			w.index = index
			return true
		}
	}
	w.cluster.failDeadline("%s has not changed the membership for %s", w.leader.Name, timeout)
	return false
}
