package agenttest

import (
	"math/rand/v2"
	"time"

	"github.com/skein-dev/skein/agent/cluster/gossip/gossiptest"
)

// stopTimeout is how long a service manager waits for an agent to stop.
const stopTimeout = 30 * time.Second

// Quit stops an agent gracefully and waits for it, like a service manager. An agent that is blocked
// on a hung disk is killed after stopTimeout. The machine and its containers keep running.
func (c *Cluster) Quit(m *Machine) {
	if m.proc == nil || m.paused {
		return
	}
	c.trace.add("FATE", "stop the agent on %s gracefully", m.Name)
	m.proc.cancel()
	if m.disk.Hangs() {
		timeout := time.NewTimer(stopTimeout)
		defer timeout.Stop()
		select {
		case <-m.proc.done:
		case <-timeout.C:
		}
	} else {
		c.awaitExit(m, m.proc)
	}
	c.terminate(m, false)
}

// dropTraffic drops all traffic of one kind to and from a machine.
func (c *Cluster) dropTraffic(m *Machine, kind gossiptest.Kind) {
	name := map[gossiptest.Kind]string{gossiptest.Datagrams: "datagrams", gossiptest.Streams: "streams"}[kind]
	c.trace.add("FATE", "drop all %s of %s", name, m.Name)
	for _, o := range c.machines {
		if o != m {
			c.net.CutKind(m.addr.Addr(), o.addr.Addr(), kind)
		}
	}
}

// cutFromLeader cuts the link between the leader and a machine in one or both directions.
func (c *Cluster) cutFromLeader(m *Machine, random *rand.Rand) {
	lead := c.leader()
	if lead == nil || lead == m {
		return
	}
	switch random.IntN(3) {
	case 0:
		c.trace.add("FATE", "drop traffic from leader %s to %s", lead.Name, m.Name)
		c.net.CutOneWay(lead.addr.Addr(), m.addr.Addr())
	case 1:
		c.trace.add("FATE", "drop traffic from %s to leader %s", m.Name, lead.Name)
		c.net.CutOneWay(m.addr.Addr(), lead.addr.Addr())
	default:
		c.trace.add("FATE", "cut %s from leader %s", m.Name, lead.Name)
		c.net.Cut(lead.addr.Addr(), m.addr.Addr())
	}
}
