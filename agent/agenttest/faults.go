package agenttest

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/cluster/gossip/gossiptest"
)

// A fault is a failure that can be injected into a cluster. Its probability is proportional to its
// weight.
type fault struct {
	weight int
	inject func(c *Cluster, random *rand.Rand)
}

var faults = []fault{
	{8, func(c *Cluster, r *rand.Rand) { c.onRandom(r, c.Kill) }},
	{8, func(c *Cluster, r *rand.Rand) { c.onRandom(r, c.PowerOff) }},
	{6, func(c *Cluster, _ *rand.Rand) { c.onLeader(c.Kill) }},
	{6, func(c *Cluster, _ *rand.Rand) { c.onLeader(c.PowerOff) }},
	{4, func(c *Cluster, _ *rand.Rand) { c.onLeader(c.Pause) }},
	{4, func(c *Cluster, _ *rand.Rand) { c.onLeader(c.isolate) }},
	{5, func(c *Cluster, r *rand.Rand) { c.onRandom(r, c.Pause) }},
	{5, func(c *Cluster, r *rand.Rand) { c.onRandom(r, c.isolate) }},
	{4, func(c *Cluster, r *rand.Rand) { c.onRandom(r, func(m *Machine) { c.isolateBriefly(m, r) }) }},
	{4, func(c *Cluster, r *rand.Rand) { c.split(r) }},
	{4, func(c *Cluster, r *rand.Rand) { c.cutOneWay(r) }},
	{4, func(c *Cluster, r *rand.Rand) { c.onRandom(r, c.Quit) }},
	{4, func(c *Cluster, r *rand.Rand) { c.onRandom(r, func(m *Machine) { c.cutFromLeader(m, r) }) }},
	{3, func(c *Cluster, r *rand.Rand) {
		c.onRandom(r, func(m *Machine) { c.dropTraffic(m, gossiptest.Datagrams) })
	}},
	{3, func(c *Cluster, r *rand.Rand) {
		c.onRandom(r, func(m *Machine) { c.dropTraffic(m, gossiptest.Streams) })
	}},
	{3, func(c *Cluster, r *rand.Rand) {
		rate := []float64{0.02, 0.1, 0.3}[r.IntN(3)]
		c.trace.add("FATE", "drop %.0f%% of datagrams", 100*rate)
		c.net.SetLoss(rate)
	}},
	{3, func(c *Cluster, r *rand.Rand) {
		delay := time.Duration(r.IntN(80)) * time.Millisecond
		c.trace.add("FATE", "delay datagrams by %s", delay)
		c.net.SetDelay(delay)
	}},
	{3, func(c *Cluster, r *rand.Rand) {
		c.onRandom(r, func(m *Machine) {
			c.trace.add("FATE", "slow down the disk of %s", m.Name)
			m.disk.Slow(500 * time.Millisecond)
		})
	}},
	{2, func(c *Cluster, r *rand.Rand) {
		c.onRandom(r, func(m *Machine) { c.trace.add("FATE", "hang the disk of %s", m.Name); m.disk.Hang() })
	}},
	{2, func(c *Cluster, r *rand.Rand) {
		c.onRandom(r, func(m *Machine) { c.trace.add("FATE", "fill the disk of %s", m.Name); m.disk.Full() })
	}},
	{2, func(c *Cluster, r *rand.Rand) {
		c.onRandom(r, func(m *Machine) { c.trace.add("FATE", "make the disk of %s read-only", m.Name); m.disk.ReadOnly() })
	}},
	{5, func(c *Cluster, r *rand.Rand) {
		maxSkew := []time.Duration{time.Second, time.Minute, time.Hour}[r.IntN(3)]
		c.onRandom(r, func(m *Machine) { c.SetClock(m, time.Duration(r.Int64N(2*int64(maxSkew)))-maxSkew) })
	}},
	{2, func(c *Cluster, r *rand.Rand) { // power off several machines
		for range 1 + r.IntN(len(c.machines)) {
			c.onRandom(r, c.PowerOff)
		}
	}},
	{14, func(c *Cluster, r *rand.Rand) { // restart one machine
		var down []*Machine
		for _, m := range c.machines {
			if m.proc == nil {
				down = append(down, m)
			}
		}
		if len(down) > 0 {
			c.Start(down[r.IntN(len(down))])
		}
	}},
	{8, func(c *Cluster, _ *rand.Rand) { c.trace.add("FATE", "heal"); c.heal() }},
	{4, func(c *Cluster, _ *rand.Rand) { c.restore() }},
}

// injectFault injects one random fault.
func (c *Cluster) injectFault(random *rand.Rand) {
	sum := 0
	for _, f := range faults {
		sum += f.weight
	}
	n := random.IntN(sum)
	for _, f := range faults {
		n -= f.weight
		if n < 0 {
			f.inject(c, random)
			return
		}
	}
}

// onRandom calls do with a random machine whose agent is running.
func (c *Cluster) onRandom(random *rand.Rand, do func(*Machine)) {
	var up []*Machine
	for _, m := range c.machines {
		if m.proc != nil {
			up = append(up, m)
		}
	}
	if len(up) > 0 {
		do(up[random.IntN(len(up))])
	}
}

// onLeader calls do with the leader, if there is one.
func (c *Cluster) onLeader(do func(*Machine)) {
	if m := c.leader(); m != nil {
		do(m)
	}
}

func (c *Cluster) isolate(m *Machine) {
	c.trace.add("FATE", "isolate %s", m.Name)
	for _, o := range c.machines {
		if o != m {
			c.net.Cut(m.addr.Addr(), o.addr.Addr())
		}
	}
}

func (c *Cluster) split(random *rand.Rand) {
	side := slices.Clone(c.machines)
	random.Shuffle(len(side), func(i, j int) { side[i], side[j] = side[j], side[i] })
	at := 1 + random.IntN(len(side)-1)
	for _, a := range side[:at] {
		for _, b := range side[at:] {
			c.trace.add("FATE", "cut %s from %s", a.Name, b.Name)
			c.net.Cut(a.addr.Addr(), b.addr.Addr())
		}
	}
}

func (c *Cluster) cutOneWay(random *rand.Rand) {
	i := random.IntN(len(c.machines))
	j := (i + 1 + random.IntN(len(c.machines)-1)) % len(c.machines)
	c.trace.add("FATE", "drop traffic from %s to %s", c.machines[i].Name, c.machines[j].Name)
	c.net.CutOneWay(c.machines[i].addr.Addr(), c.machines[j].addr.Addr())
}

// restore removes all faults and starts all stopped agents.
func (c *Cluster) restore() {
	c.trace.add("FATE", "restore everything")
	c.heal()
	for _, m := range c.machines {
		c.Start(m)
	}
}

// leader returns the machine whose agent considers itself the leader in the highest term, or nil.
func (c *Cluster) leader() *Machine {
	var found *Machine
	term := uint64(0)
	for _, m := range c.machines {
		if m.proc == nil {
			continue
		}
		if a := m.proc.current(); a != nil && a.Consensus().IsLeader() && a.Consensus().Term() >= term {
			found = m
			term = a.Consensus().Term()
		}
	}
	return found
}
