package agenttest

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

const webService = `apiVersion: v1
kind: Service
metadata: {name: web}
spec: {clusterIP: 10.96.7.7, selector: {app: web}, ports: [{port: 80}]}
`

// Without a majority nothing is agreed on, and those who are left must still know of a
// Pod that fails: its own node tells them.
func TestWithoutALeaderAPodThatFailsIsSentNothing(t *testing.T) {
	t.Parallel()
	inCluster(t, 5, func(c *Cluster) {
		if !c.eventually(time.Minute, "three vote", c.settled) {
			return
		}
		c.user(func(ctx context.Context, p *person) error {
			return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: slices.Concat(deployment("web", 10, 1), []byte("---\n"+webService))}))
		})
		c.eventually(time.Minute, "all ten are behind the Service", func() string {
			for _, m := range c.machines {
				if n := len(behindWeb(m)); n != 10 {
					return fmt.Sprintf("%s knows %d", m.Name, n)
				}
			}
			return ""
		})
		left := c.machines[:0:0]
		for _, m := range c.machines {
			if c.votes(m) && c.leader() != m {
				left = append(left, m) // of three voters one is left
				break
			}
		}
		for _, m := range c.machines {
			if !c.votes(m) {
				left = append(left, m)
			}
		}
		broken := left[len(left)-1]
		for _, m := range c.machines {
			if !slices.Contains(left, m) {
				c.PowerOff(m)
			}
		}
		c.pass(5 * time.Second)
		var failing *corev1.Pod
		for _, p := range decoded[corev1.Pod](c.stores.best(), object.KindPod) {
			if p.Spec.NodeName == broken.Name {
				failing = p
			}
		}
		addr := netip.MustParseAddr(failing.Status.PodIP)
		knows := func(yes bool) func() string {
			return func() string {
				for _, m := range left {
					if slices.Contains(behindWeb(m), addr) != yes {
						return fmt.Sprintf("%s sends to %v", m.Name, behindWeb(m))
					}
				}
				return ""
			}
		}
		c.eventually(time.Second, "it is behind the Service", knows(true))
		for range 6 { // later and later it is started again
			for _, s := range broken.running() {
				if s.ID.Pod == string(failing.UID) {
					broken.driver.Exit(s.ID, 1)
				}
			}
			time.Sleep(time.Second)
		}
		c.eventually(5*time.Second, "nobody sends to it", knows(false))
		c.eventually(time.Minute, "it is back", knows(true))
		for _, m := range c.machines {
			if !slices.Contains(left, m) {
				c.Start(m)
			}
		}
		c.eventually(time.Minute, "all is well again", c.settled)
	})
}

// behindWeb lists where a machine sends who asks for the Service.
func behindWeb(m *Machine) (out []netip.Addr) {
	f := loadbalancer.Frontend{Addr: netip.MustParseAddr("10.96.7.7"), Protocol: loadbalancer.TCP, Port: 80}
	for _, e := range m.table.Config().Frontends[f].Endpoints {
		out = append(out, e.Addr())
	}
	return out
}
