package agenttest

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// starve lets each agent run in about one of twenty time slices, as on an overloaded host. It
// reports whether the cluster lost its leader.
func (c *Cluster) starve(d time.Duration, random *rand.Rand) (leaderLost bool) {
	const slice = 50 * time.Millisecond
	for range d / slice {
		for _, m := range c.machines {
			if random.IntN(20) == 0 {
				c.Resume(m)
			} else {
				c.Pause(m)
				c.net.Stall(m.addr.Addr())
			}
		}
		time.Sleep(slice)
		leaderLost = leaderLost || c.leader() == nil
	}
	for _, m := range c.machines {
		c.Resume(m)
	}
	return leaderLost
}

// datagrams returns the number of datagrams that are sent while do runs.
func (c *Cluster) datagrams(do func()) int {
	before := c.net.Sent()
	do()
	return c.net.Sent() - before
}

// If starved agents do more work than idle ones, an overload can sustain itself.
func TestStarvedClusterDoesLessWorkAndRecovers(t *testing.T) {
	t.Parallel()
	const size, period = 9, 20 * time.Second
	inCluster(t, size, func(c *Cluster) {
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: deployment("web", size, 1)}))
		})
		if !c.eventually(time.Minute, "all Pods are running", c.settled) {
			return
		}
		before := c.placement()
		random := rand.New(rand.NewPCG(1, 1))
		idle := c.datagrams(func() { c.advance(period) })
		if !c.starve(period, random) {
			c.fail("the starved cluster kept its leader")
		}
		starved := c.datagrams(func() { c.starve(period, random) })
		t.Logf("datagrams: %d idle, %d starved", idle, starved)
		if starved > idle {
			c.fail("the starved cluster sent %d datagrams, more than the %d of the idle one", starved, idle)
		}
		if !c.eventually(30*time.Second, "the cluster has recovered", c.settled) {
			return
		}
		c.advance(period)
		if now := c.placement(); !maps.Equal(before, now) {
			c.fail("Pods were rescheduled: got %v, want %v", now, before)
		}
		lost := c.follower()
		c.PowerOff(lost)
		c.eventually(2*time.Second, "a failure is detected as quickly as before", func() string {
			if slices.Contains(c.readyNodes(), lost.Name) {
				return lost.Name + " is still ready"
			}
			return ""
		})
	})
}
