package agenttest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/gossip/gossiptest"
	"github.com/skein-dev/skein/agent/object"
)

// exclusive returns the manifest of a Deployment with one exclusive Pod.
func exclusive() string {
	return strings.Replace(string(deployment(exclusiveName, 1, 1)), "      labels: {", "      annotations: {skein.dev/exclusive: \"true\"}\n      labels: {", 1)
}

// activeOn returns a machine on which a Pod of the app is active, or nil.
func (c *Cluster) activeOn(app string) *Machine {
	for _, m := range c.machines {
		for _, s := range m.running() {
			if spec, ok := m.driver.Spec(s.ID); ok && strings.HasPrefix(spec.Sandbox.Name, app+"-") && !m.driver.Frozen(s.ID.Pod) {
				return m
			}
		}
	}
	return nil
}

// withExclusive runs test on three machines, with an exclusive Pod on one that is not the leader.
func withExclusive(t *testing.T, test func(c *Cluster, home *Machine)) {
	t.Helper()
	inCluster(t, 3, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		c.apply(exclusive(), string(deployment("web", 6, 1)))
		c.eventually(time.Minute, "all Pods are running", c.settled)
		c.eventually(time.Minute, "the exclusive Pod is not on the leader", func() string {
			if m := c.activeOn(exclusiveName); m == nil || m == c.leader() {
				c.transfer(c.t.Context(), c.follower())
				return "the Pod is on the leader or is not running"
			}
			return ""
		})
		c.advance(12 * time.Second) // let the leader learn about the lease
		if len(c.failed()) == 0 {
			test(c, c.activeOn(exclusiveName))
		}
	})
}

// rescheduled returns "" once all desired Pods are running on machines other than lost.
func (c *Cluster) rescheduled(lost *Machine) string {
	if m := c.activeOn(exclusiveName); m == nil || m == lost {
		return "the exclusive Pod is not running on another node"
	}
	running := map[string]bool{}
	for _, m := range c.machines {
		for _, s := range m.running() {
			running[s.ID.Pod] = m != lost
		}
	}
	counts := map[string]int{}
	for _, p := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
		if isReady(p) && running[string(p.UID)] {
			counts[p.Labels["app"]]++
		}
	}
	for _, d := range decoded[appsv1.Deployment](c.stores.latest(), object.KindDeployment) {
		if counts[d.Name] < int(*d.Spec.Replicas) {
			return fmt.Sprintf("Deployment %s has %d of %d Pods on other nodes", d.Name, counts[d.Name], *d.Spec.Replicas)
		}
	}
	return ""
}

// A node whose agent stops gracefully leaves gossip and is no longer monitored. It must not stay
// ready forever.
func TestRescheduleAfterGracefulAgentStop(t *testing.T) {
	t.Parallel()
	withExclusive(t, func(c *Cluster, home *Machine) {
		c.Quit(home)
		c.within(5*time.Second, home.Name+" is not ready", func() string { return c.unready(home) })
		c.within(35*time.Second, "the node's Pods are rescheduled", func() string { return c.rescheduled(home) })
	})
}

// unready returns "" once m is not ready.
func (c *Cluster) unready(m *Machine) string {
	for _, name := range c.readyNodes() {
		if name == m.Name {
			return "the node is still ready"
		}
	}
	return ""
}

// The observers' reports must reach the new leader as soon as it is elected.
func TestLeaderIsDeclaredLostSoonAfterElection(t *testing.T) {
	t.Parallel()
	withExclusive(t, func(c *Cluster, _ *Machine) {
		old := c.leader()
		c.PowerOff(old)
		c.within(5*time.Second, "there is a new leader", func() string {
			if next := c.leader(); next == nil || next == old {
				return "there is none"
			}
			return ""
		})

		// That covers two verifications, and the next check.
		c.within(500*time.Millisecond+checkInterval, old.Name+" is not ready", func() string { return c.unready(old) })
	})
}

// A dead link to the leader must be detected even though other nodes still reach the node.
func TestRescheduleAfterLeaderLinkFailure(t *testing.T) {
	t.Parallel()
	for direction := range 3 {
		t.Run(fmt.Sprint(direction), func(t *testing.T) {
			t.Parallel()
			withExclusive(t, func(c *Cluster, home *Machine) {
				lead := c.leader().addr.Addr()
				switch direction {
				case 0:
					c.net.CutOneWay(lead, home.addr.Addr())
				case 1:
					c.net.CutOneWay(home.addr.Addr(), lead)
				default:
					c.net.Cut(home.addr.Addr(), lead)
				}
				c.within(15*time.Second, home.Name+" is not ready", func() string { return c.unready(home) })
				c.within(35*time.Second, "the node's Pods are rescheduled", func() string { return c.rescheduled(home) })
				c.heal()
				c.within(time.Minute, "the cluster is healthy", c.settled)
			})
		})
	}
}

// The node still answers datagrams, but no RPC reaches it.
func TestRescheduleWhenStreamsAreDropped(t *testing.T) {
	t.Parallel()
	withExclusive(t, func(c *Cluster, home *Machine) {
		c.dropTraffic(home, gossiptest.Streams)
		c.within(15*time.Second, home.Name+" is not ready", func() string { return c.unready(home) })
		c.within(35*time.Second, "the node's Pods are rescheduled", func() string { return c.rescheduled(home) })
		c.heal()
		c.within(time.Minute, "the cluster is healthy", c.settled)
	})
}

// A node that receives no datagrams must not be reported as having no agent, and must not cause
// another node to be suspected.
func TestNodeWithoutDatagramsStaysReady(t *testing.T) {
	t.Parallel()
	withExclusive(t, func(c *Cluster, home *Machine) {
		c.dropTraffic(home, gossiptest.Datagrams)
		c.advance(time.Minute, noNodeLost, func(c *Cluster) {
			if len(c.readyNodes()) != len(c.machines) {
				c.fail("only nodes %v are ready", c.readyNodes())
			}
		})
		if m := c.activeOn(exclusiveName); m != home {
			c.fail("the exclusive Pod was rescheduled")
		}
		for _, e := range decoded[corev1.Event](c.stores.latest(), object.KindEvent) {
			if e.Reason == "ComesAndGoes" {
				c.fail("%s: %s", e.InvolvedObject.Name, e.Message)
			}
		}
	})
}

// If the agent is paused, an exclusive Pod is killed when its lease expires after 10s. The Pod must
// be replaced at that point, not after the usual 30s.
func TestExclusivePodIsReplacedOnLeaseExpiry(t *testing.T) {
	t.Parallel()
	withExclusive(t, func(c *Cluster, home *Machine) {
		c.Pause(home)
		c.within(14*time.Second, "the exclusive Pod runs on another node", func() string {
			if m := c.activeOn(exclusiveName); m == nil || m == home {
				return "the Pod is not running where it should"
			}
			return ""
		})
		c.Resume(home)
		c.within(time.Minute, "the cluster is healthy", c.settled)
	})
}

// Without a quorum, no node is declared lost, and a suspicion expires after a few seconds. Services
// must not route to a dead node again when the suspicion expires.
func TestServiceAvoidsDeadNodesWithoutLeader(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name   string
		uptime time.Duration // from the start of the Service to the power loss
		within time.Duration // from the power loss until no node routes to the dead nodes
	}{
		{name: "established cluster", uptime: 10 * time.Second, within: 5 * time.Second},
		// The cluster is less than a second old, so a node may die before its first heartbeat. It
		// is then never suspected, and only memberlist and the probes of absent nodes detect it.
		{name: "new cluster", uptime: 0, within: 30 * time.Second},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			inCluster(t, 5, func(c *Cluster) {
				if !c.eventually(time.Minute, "there are three voters", c.settled) {
					return
				}
				c.apply(string(deployment("web", 10, 1)), webService)
				if !c.awaitWebEndpoints(time.Minute, "the Service has ten endpoints", 10, c.machines) {
					return
				}
				c.advance(tt.uptime)

				for _, m := range []*Machine{c.leader(), c.follower()} {
					c.PowerOff(m)
				}
				c.advance(tt.within)
				c.advance(2*time.Minute, func(c *Cluster) {
					for _, m := range c.up() {
						if n := len(webEndpoints(m)); n != 6 {
							c.fail("%s routes to %d Pods, want the 6 on live nodes", m.Name, n)
						}
					}
				})
			})
		})
	}
}
