package agenttest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/gossip/gossiptest"
	"github.com/skein-dev/skein/agent/object"
)

// exclusive is a manifest of a Deployment whose one Pod never runs twice.
func exclusive() string {
	return strings.Replace(string(deployment(exclusiveName, 1, 1)), "      labels: {", "      annotations: {skein.dev/exclusive: \"true\"}\n      labels: {", 1)
}

// home is the machine on which a Pod of an app acts, nil if none does.
func (c *Cluster) home(app string) *Machine {
	for _, m := range c.machines {
		for _, s := range m.running() {
			if spec, ok := m.driver.Spec(s.ID); ok && strings.HasPrefix(spec.Sandbox.Name, app+"-") && !m.driver.Frozen(s.ID.Pod) {
				return m
			}
		}
	}
	return nil
}

// withExclusive runs a test on three machines, on one of which that does not lead an
// exclusive Pod runs.
func withExclusive(t *testing.T, test func(c *Cluster, home *Machine)) {
	t.Helper()
	inCluster(t, 3, func(c *Cluster) {
		if !c.eventually(time.Minute, "three vote", c.settled) {
			return
		}
		c.apply(exclusive(), string(deployment("web", 6, 1)))
		c.eventually(time.Minute, "all run", c.settled)
		c.eventually(time.Minute, "another leads than its machine", func() string {
			if m := c.home(exclusiveName); m == nil || m == c.leader() {
				c.transfer(c.t.Context(), c.follower())
				return "it runs where the leader is"
			}
			return ""
		})
		c.pass(12 * time.Second) // whoever leads knows its lease
		if len(c.failed()) == 0 {
			test(c, c.home(exclusiveName))
		}
	})
}

// elsewhere says "" once all that is wanted runs on other machines.
func (c *Cluster) elsewhere(gone *Machine) string {
	if m := c.home(exclusiveName); m == nil || m == gone {
		return "the exclusive Pod does not run elsewhere"
	}
	running := map[string]bool{}
	for _, m := range c.machines {
		for _, s := range m.running() {
			running[s.ID.Pod] = m != gone
		}
	}
	have := map[string]int{}
	for _, p := range decoded[corev1.Pod](c.stores.best(), object.KindPod) {
		if isReady(p) && running[string(p.UID)] {
			have[p.Labels["app"]]++
		}
	}
	for _, d := range decoded[appsv1.Deployment](c.stores.best(), object.KindDeployment) {
		if have[d.Name] < int(*d.Spec.Replicas) {
			return fmt.Sprintf("deployment %s has %d of %d elsewhere", d.Name, have[d.Name], *d.Spec.Replicas)
		}
	}
	return ""
}

// A node whose agent was stopped in order said goodbye, was watched by nobody from
// then on, and stayed ready for ever.
func TestWhatRanWhereAnAgentStoppedInOrderRunsElsewhere(t *testing.T) {
	t.Parallel()
	withExclusive(t, func(c *Cluster, home *Machine) {
		c.Quit(home)
		c.within(5*time.Second, home.Name+" is not ready any more", func() string { return c.unready(home) })
		c.within(35*time.Second, "what ran there runs elsewhere", func() string { return c.elsewhere(home) })
	})
}

// unready says "" once a machine is not held ready.
func (c *Cluster) unready(m *Machine) string {
	for _, name := range c.readyNodes() {
		if name == m.Name {
			return "it is"
		}
	}
	return ""
}

// One dead link, to the leader, was never noticed: others reached the node.
func TestWhatRanWhereTheLeaderDoesNotReachRunsElsewhere(t *testing.T) {
	t.Parallel()
	for way := range 3 {
		t.Run(fmt.Sprint(way), func(t *testing.T) {
			t.Parallel()
			withExclusive(t, func(c *Cluster, home *Machine) {
				lead := c.leader().addr.Addr()
				switch way {
				case 0:
					c.net.CutOneWay(lead, home.addr.Addr())
				case 1:
					c.net.CutOneWay(home.addr.Addr(), lead)
				default:
					c.net.Cut(home.addr.Addr(), lead)
				}
				c.within(15*time.Second, home.Name+" is not ready any more", func() string { return c.unready(home) })
				c.within(35*time.Second, "what ran there runs elsewhere", func() string { return c.elsewhere(home) })
				c.heal()
				c.within(time.Minute, "all is well", c.settled)
			})
		})
	}
}

// Datagrams still told that the node was there, and no call arrived.
func TestWhatRanWhereNoStreamArrivesRunsElsewhere(t *testing.T) {
	t.Parallel()
	withExclusive(t, func(c *Cluster, home *Machine) {
		c.lose(home, gossiptest.Streams)
		c.within(15*time.Second, home.Name+" is not ready any more", func() string { return c.unready(home) })
		c.within(35*time.Second, "what ran there runs elsewhere", func() string { return c.elsewhere(home) })
		c.heal()
		c.within(time.Minute, "all is well", c.settled)
	})
}

// A node that hears no datagram was told to be without an agent, and another was
// blamed with it.
func TestANodeWithoutDatagramsKeepsItsPodsAndBlamesNobody(t *testing.T) {
	t.Parallel()
	withExclusive(t, func(c *Cluster, home *Machine) {
		c.lose(home, gossiptest.Datagrams)
		c.pass(time.Minute, nobodyLost, func(c *Cluster) {
			if len(c.readyNodes()) != len(c.machines) {
				c.fail("only %v are ready", c.readyNodes())
			}
		})
		if m := c.home(exclusiveName); m != home {
			c.fail("the exclusive Pod has left")
		}
		for _, e := range decoded[corev1.Event](c.stores.best(), object.KindEvent) {
			if e.Reason == "ComesAndGoes" {
				c.fail("%s: %s", e.InvolvedObject.Name, e.Message)
			}
		}
	})
}

// An exclusive Pod was killed with its lease after 10 s where its agent stood still,
// was called ready, and replaced after 30 s.
func TestAnExclusivePodWhoseAgentStandsStillIsReplacedWithItsLease(t *testing.T) {
	t.Parallel()
	withExclusive(t, func(c *Cluster, home *Machine) {
		c.Pause(home)
		c.within(14*time.Second, "the exclusive Pod runs elsewhere", func() string {
			if m := c.home(exclusiveName); m == nil || m == home {
				return "it does not"
			}
			return ""
		})
		c.Resume(home)
		c.within(time.Minute, "all is well", c.settled)
	})
}

// Without a quorum nobody judges machines, and a dead one dropped out of the suspects
// after some seconds: Services led to it again.
func TestWithoutALeaderAServiceLeadsToNoDeadMachine(t *testing.T) {
	t.Parallel()
	inCluster(t, 5, func(c *Cluster) {
		if !c.eventually(time.Minute, "three vote", c.settled) {
			return
		}
		c.apply(string(deployment("web", 10, 1)), webService)
		if !c.webEverywhere(time.Minute, "all ten are behind the Service", 10, c.machines) {
			return
		}
		for _, m := range []*Machine{c.leader(), c.follower()} {
			c.PowerOff(m)
		}
		c.pass(5 * time.Second)
		c.pass(2*time.Minute, func(c *Cluster) {
			for _, m := range c.present() {
				if n := len(behindWeb(m)); n != 6 {
					c.fail("%s sends to %d Pods, want the 6 on machines that are there", m.Name, n)
				}
			}
		})
	})
}
