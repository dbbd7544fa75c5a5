package agenttest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/consensus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Trials are scripted faults with a known outcome. Random faults would rarely produce them, and
// later faults would hide their outcome. A trial starts with a healthy cluster and leaves it
// healthy.

// up returns the machines that have an agent process.
func (c *Cluster) up() []*Machine {
	return slices.DeleteFunc(slices.Clone(c.machines), func(m *Machine) bool { return m.proc == nil })
}

// contend sends several writes at once that all expect the same version of a register. At most one
// may succeed. The links are delayed so that the leader validates all of the writes before it
// commits the first one. The state machine then has to reject the others.
func (c *Cluster) contend(work *users) {
	const first, writers = 32, 4 // user numbers
	lead := c.leader()
	if lead == nil {
		return
	}
	c.trace.add("FATE", "delay traffic to %s while %d users write the same version", lead.Name, writers)
	for _, m := range c.up() {
		if m != lead {
			c.net.SetLag(m.addr.Addr(), lead.addr.Addr(), lag/5)
		}
	}
	defer c.heal()
	ctx, cancel := context.WithTimeout(c.t.Context(), callTimeout)
	defer cancel()
	p := c.newClient(first, lead)
	defer p.close()
	for i := range registerCount {
		register := fmt.Sprintf("reg-%d", i)
		current, ok := work.read(ctx, p, first, register)
		if !ok {
			continue
		}
		var group sync.WaitGroup
		var succeeded atomic.Int32
		for number := first; number < first+writers; number++ {
			group.Go(func() {
				if work.write(ctx, p, number, register, fmt.Sprintf("%d-%d", number, i), current) {
					succeeded.Add(1)
				}
			})
		}
		group.Wait()
		if n := succeeded.Load(); n > 1 {
			c.fail("%d writes that expected version %s of %s succeeded, want at most 1", n, current.ResourceVersion, register)
		}
	}
}

// briefPartition isolates a node other than the leader. The partition lasts long enough for the
// node to be declared lost, but not long enough for its streams to break.
func (c *Cluster) briefPartition(random *rand.Rand) {
	others := slices.DeleteFunc(c.up(), func(m *Machine) bool { return m == c.leader() })
	m := others[random.IntN(len(others))]
	c.isolateBriefly(m, random)
	c.within(10*time.Second, m.Name+" is ready again", func() string {
		if ready := c.readyNodes(); !slices.Contains(ready, m.Name) {
			return fmt.Sprintf("only nodes %v are ready", ready)
		}
		return ""
	})
}

// isolateBriefly isolates a node for 1.5s to 3.8s.
func (c *Cluster) isolateBriefly(m *Machine, random *rand.Rand) {
	c.isolate(m)
	c.advance(1500*time.Millisecond + time.Duration(random.IntN(2300))*time.Millisecond)
	c.trace.add("FATE", "restore the links of %s", m.Name)
	c.net.HealHost(m.addr.Addr())
}

// handOver transfers leadership while traffic to the old leader is delayed, so that the new leader
// acknowledges writes before the old one learns of the change. The old leader must not serve stale
// reads.
func (c *Cluster) handOver(work *users) {
	old := c.leader()
	next := c.follower()
	if old == nil || next == nil {
		return
	}
	c.trace.add("FATE", "transfer leadership from %s to %s while delaying traffic to %s", old.Name, next.Name, old.Name)
	for _, m := range c.up() {
		c.net.SetLag(m.addr.Addr(), old.addr.Addr(), lag)
	}
	ctx, stop := context.WithCancel(c.t.Context())
	var group sync.WaitGroup
	group.Go(func() {
		work.repeat(ctx, 30, old, func(call context.Context, p *apiClient, _ int) { work.read(call, p, 30, "reg-0") })
	})
	group.Go(func() {
		work.repeat(ctx, 31, next, func(call context.Context, p *apiClient, n int) {
			work.write(call, p, 31, "reg-0", fmt.Sprintf("31-%d", n), nil)
		})
	})
	c.advance(checkInterval)
	group.Go(func() { c.transfer(ctx, next) })
	c.advance(3 * lag)
	stop()
	group.Wait()
	c.heal()
	c.within(10*time.Second, "a leader is elected", func() string {
		if c.leader() == nil {
			return "there is no leader"
		}
		return ""
	})
}

// transfer asks the leader, if there is one, to transfer leadership.
func (c *Cluster) transfer(ctx context.Context, to *Machine) {
	if lead := c.leader(); lead != nil && lead != to {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		c.trace.add("FATE", "%s transferred leadership to %s: %v", lead.Name, to.Name, lead.proc.current().Consensus().TransferLeadership(ctx, to.Name))
	}
}

// lag is the delay of traffic to the leader. A longer delay could make the leader step down.
const lag = 100 * time.Millisecond

// repeat calls do in a loop, as an additional user who is connected to m.
func (u *users) repeat(ctx context.Context, number int, m *Machine, do func(context.Context, *apiClient, int)) {
	p := u.cluster.newClient(number, m)
	defer p.close()
	for n := 0; ctx.Err() == nil; n++ {
		call, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
		do(call, p, n)
		cancel()
		pause := time.NewTimer(10 * time.Millisecond)
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
		}
	}
}

// replaceVoter powers off a voter until another node has replaced it. In some runs it then powers
// off the leader or transfers leadership to the replacement, so that the old voter returns to an
// unknown leader. If the lost voter is both the first node and the leader, nodes that know no other
// voter have no peer left to contact.
func (c *Cluster) replaceVoter(random *rand.Rand) {
	victim := c.leader()
	var next *Machine
	if random.IntN(2) == 0 {
		victim = c.follower()
	}
	if victim == nil || len(c.up()) < 4 {
		return
	}
	old := slices.DeleteFunc(c.up(), func(m *Machine) bool { return !c.isVoter(m) })
	c.PowerOff(victim)
	if !c.within(replacementTime, "another voter replaces "+victim.Name, func() string {
		voters := slices.DeleteFunc(c.up(), func(m *Machine) bool { return !c.isVoter(m) })
		if c.leader() == nil || c.isVoter(victim) || len(voters) < len(old) {
			return fmt.Sprintf("%d of %d voters; the lost node is still a voter: %t", len(voters), len(old), c.isVoter(victim))
		}
		return ""
	}) {
		return
	}
	for _, m := range c.up() {
		c.awaitHealthy(m)
	}
	switch random.IntN(3) {
	case 0:
		for _, m := range c.up() {
			if c.isVoter(m) && !slices.Contains(old, m) {
				c.transfer(c.t.Context(), m)
			}
		}
	case 1:
		next = c.leader()
		if next == nil {
			break
		}
		c.PowerOff(next)
		c.within(20*time.Second, "another leader replaces "+next.Name, func() string {
			if c.leader() == nil {
				return "there is no leader"
			}
			return ""
		})
	}
	for _, m := range []*Machine{victim, next} {
		if m != nil && len(c.failed()) == 0 {
			c.Start(m)
			c.awaitHealthy(m)
		}
	}
}

// awaitHealthy waits until a node serves current data and knows the leader.
func (c *Cluster) awaitHealthy(m *Machine) {
	c.within(30*time.Second, m.Name+" serves requests", func() string { return c.serves(m) })
	c.within(30*time.Second, m.Name+" knows the leader", func() string { return c.knowsLeader(m) })
}

// serves returns "" if a node responds with current data.
func (c *Cluster) serves(m *Machine) string {
	p := c.newClient(0, m)
	defer p.close()
	ctx, cancel := context.WithTimeout(c.t.Context(), callTimeout)
	defer cancel()
	res, err := p.Get(ctx, &skeinv1.GetRequest{Kind: "node"})
	if err == nil && res.GetAgeMs() != 0 {
		return fmt.Sprintf("the response from %s is %d ms old", m.Name, res.GetAgeMs())
	}
	return errorText(err)
}

// knowsLeader returns "" if a node knows the current leader or is not a Raft member.
func (c *Cluster) knowsLeader(m *Machine) string {
	lead := c.leader()
	if lead == nil {
		return "there is no leader"
	}
	members, _, err := lead.proc.current().Consensus().Members()
	if err != nil {
		return err.Error()
	}
	if !slices.ContainsFunc(members, func(member consensus.Member) bool { return member.Name == m.Name }) {
		return ""
	}
	if a := m.proc.current(); a == nil || a.Consensus().Leader() != lead.Name {
		return fmt.Sprintf("the node is a Raft member but does not know that %s is the leader", lead.Name)
	}
	return ""
}
