package agenttest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/gossip/gossiptest"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// rescheduleTimeout is how long it may take to reschedule the Pods of a node that the leader
	// cannot reach. The node's stream has to break first, and then the node has 30s to reconnect.
	rescheduleTimeout = 60 * time.Second
	// statusDelay is how soon status must report a problem.
	statusDelay = 15 * time.Second
	// statusHealthy is what status prints if it finds no problem.
	statusHealthy = "No problems found"
	// statusProblems precedes the problems that status has found.
	statusProblems = "Problems:"
)

// strand makes a node unreachable from the leader, in ways that may leave the node reachable from
// other nodes. It checks that the node's Pods are rescheduled in time and that status reports a
// problem in the meantime.
func (c *Cluster) strand(random *rand.Rand) {
	lead := c.leader()
	others := slices.DeleteFunc(c.up(), func(m *Machine) bool { return m == lead })
	if lead == nil || len(others) < 2 {
		return
	}
	m := others[random.IntN(len(others))]
	leaderLinkOnly := false // only the link to this leader is cut
	switch random.IntN(4) {
	case 0:
		c.Quit(m)
	case 1:
		c.cutFromLeader(m, random)
		leaderLinkOnly = true
	case 2:
		c.dropTraffic(m, gossiptest.Streams)
	default:
		c.Pause(m)
	}
	start := time.Now()
	lastStatus := start
	c.within(rescheduleTimeout, "the Pods of "+m.Name+" are rescheduled", func() string {
		if now := time.Now(); now.Sub(start) > statusDelay && now.Sub(lastStatus) > 5*time.Second && (!leaderLinkOnly || c.leader() == lead) {
			lastStatus = now
			c.checkStatusUnhealthy(m)
		}
		if now := c.leader(); now != nil && now != lead && time.Since(start) > statusDelay && slices.Contains(c.readyNodes(), m.Name) {
			return "" // the new leader reaches the node, so its Pods may stay
		}
		return c.evacuated(m)
	})
	c.heal()
	c.Start(m)
	c.within(30*time.Second, m.Name+" is ready again", func() string {
		if ready := c.readyNodes(); !slices.Contains(ready, m.Name) {
			return fmt.Sprintf("only nodes %v are ready", ready)
		}
		return ""
	})
}

// evacuated returns "" once no replaceable Pod is bound to m and the exclusive Pod is ready on
// another node. Pods with volumes stay longer and are covered by failOver.
func (c *Cluster) evacuated(m *Machine) string {
	exclusiveReady := false
	for _, p := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
		stays := p.Labels["app"] == daemonSetName || p.Labels["app"] == stateful || p.Labels["app"] == nightly && isIdle(p)
		if p.Spec.NodeName == m.Name && p.DeletionTimestamp == nil && !stays {
			return "Pod " + p.Name + " is still on the node"
		}
		if p.Labels["app"] == exclusiveName && isReady(p) {
			exclusiveReady = true
		}
	}
	if !exclusiveReady {
		return "the exclusive Pod is not ready"
	}
	return ""
}

// checkStatusUnhealthy checks that the leader does not report a healthy cluster while it cannot
// reach m.
func (c *Cluster) checkStatusUnhealthy(m *Machine) {
	lead := c.leader()
	if lead == nil || lead == m {
		return
	}
	p := c.newClient(40, lead)
	defer p.close()
	ctx, cancel := context.WithTimeout(c.t.Context(), callTimeout)
	defer cancel()
	res, err := p.Status(ctx, &skeinv1.StatusRequest{})
	if err == nil && c.leader() == lead && strings.Contains(res.GetText(), statusHealthy) {
		c.fail("the leader cannot reach %s, but status reports:\n%s", m.Name, res.GetText())
	}
}
