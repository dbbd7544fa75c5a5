package agenttest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/gossip/gossiptest"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// strandedFor is within what time all that ran on a machine whose agent nobody can
	// tell anything has to run elsewhere: its stream breaks, and it has 30 s to come back.
	strandedFor = 60 * time.Second
	// noticedIn is how soon status has to say that something is wrong.
	noticedIn = 15 * time.Second
	// statusHealthy is what status prints if it finds no problem.
	statusHealthy = "Everything is as wanted"
	// statusProblems precedes the problems that status has found.
	statusProblems = "Not as wanted:"
)

// strand takes a machine out of its leader's reach by one of the ways in which others
// may still hear it, and looks that what is wanted runs elsewhere in time, and that
// status does not say that all is well meanwhile.
func (c *Cluster) strand(random *rand.Rand) {
	lead := c.leader()
	others := slices.DeleteFunc(c.present(), func(m *Machine) bool { return m == lead })
	if lead == nil || len(others) < 2 {
		return
	}
	m := others[random.IntN(len(others))]
	parted := false // only the link to this leader is cut
	switch random.IntN(4) {
	case 0:
		c.Quit(m)
	case 1:
		c.partLeader(m, random)
		parted = true
	case 2:
		c.lose(m, gossiptest.Streams)
	default:
		c.Pause(m)
	}
	begun := time.Now()
	asked := begun
	c.within(strandedFor, "what ran on "+m.Name+" runs elsewhere", func() string {
		if now := time.Now(); now.Sub(begun) > noticedIn && now.Sub(asked) > 5*time.Second && (!parted || c.leader() == lead) {
			asked = now
			c.honest(m)
		}
		if now := c.leader(); now != nil && now != lead && time.Since(begun) > noticedIn && slices.Contains(c.readyNodes(), m.Name) {
			return "" // who leads by now reaches it, and may leave all where it is
		}
		return c.left(m)
	})
	c.heal()
	c.Start(m)
	c.within(30*time.Second, m.Name+" is ready again", func() string {
		if ready := c.readyNodes(); !slices.Contains(ready, m.Name) {
			return fmt.Sprintf("only %v are", ready)
		}
		return ""
	})
}

// left says "" once no Pod that somebody replaces is bound to a machine, and the
// exclusive one acts on another. Pods with data stay longer: failOver looks at them.
func (c *Cluster) left(m *Machine) string {
	acts := false
	for _, p := range decoded[corev1.Pod](c.stores.best(), object.KindPod) {
		stays := p.Labels["app"] == everywhere || p.Labels["app"] == stateful || p.Labels["app"] == nightly && idle(p)
		if p.Spec.NodeName == m.Name && p.DeletionTimestamp == nil && !stays {
			return "pod " + p.Name + " is there"
		}
		if p.Labels["app"] == exclusiveName && isReady(p) {
			acts = true
		}
	}
	if !acts {
		return "the exclusive Pod runs nowhere"
	}
	return ""
}

// honest checks that the leader does not call everything well while a machine is out of
// its reach.
func (c *Cluster) honest(m *Machine) {
	lead := c.leader()
	if lead == nil || lead == m {
		return
	}
	p := c.person(40, lead)
	defer p.close()
	ctx, cancel := context.WithTimeout(c.t.Context(), callPatience)
	defer cancel()
	res, err := p.Status(ctx, &skeinv1.StatusRequest{})
	if err == nil && c.leader() == lead && strings.Contains(res.GetText(), statusHealthy) {
		c.fail("%s is out of its leader's reach, and status says:\n%s", m.Name, res.GetText())
	}
}
