package agenttest

import (
	"testing"
	"time"
)

// A board without a clock battery boots in the past until its time is synchronized.
func TestClockYearsBehind(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.eventually(time.Minute, "there are three voters", c.settled)
		m := c.follower()
		c.PowerOff(m)
		c.SetClock(m, -20*365*24*time.Hour)
		c.Start(m)
		c.eventually(time.Minute, "the cluster is healthy", c.settled)
		for _, o := range c.machines {
			if o != m {
				c.Kill(o) // forces m to reconnect with its wrong clock
				c.Start(o)
			}
		}
		c.write("later")
		c.eventually(time.Minute, "the cluster is healthy again", c.settled)
	})
}

// A node whose clock is so far ahead that all certificates look expired cannot connect, but must
// not disturb the cluster. It rejoins once its clock is corrected.
func TestClockYearsAhead(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.eventually(time.Minute, "there are three voters", c.settled)
		m := c.machines[1] // the test's client uses the first machine
		c.PowerOff(m)
		c.SetClock(m, 20*365*24*time.Hour)
		c.Start(m)
		c.advance(20 * time.Second)
		c.write("meanwhile")
		if l := c.leader(); l == m {
			c.fail("%s became the leader although its clock is 20 years ahead", m.Name)
		}
		c.SetClock(m, 0)
		c.eventually(time.Minute, "the cluster is healthy", c.settled)
	})
}
