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

// Without a quorum, nothing can be committed. The remaining nodes must still learn that a Pod has
// failed, directly from the Pod's node.
func TestFailedPodGetsNoTrafficWithoutLeader(t *testing.T) {
	t.Parallel()
	inCluster(t, 5, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: slices.Concat(deployment("web", 10, 1), []byte("---\n"+webService))}))
		})
		c.eventually(time.Minute, "the Service has ten endpoints", func() string {
			for _, m := range c.machines {
				if n := len(webEndpoints(m)); n != 10 {
					return fmt.Sprintf("%s has %d endpoints", m.Name, n)
				}
			}
			return ""
		})
		survivors := c.machines[:0:0]
		for _, m := range c.machines {
			if c.isVoter(m) && c.leader() != m {
				survivors = append(survivors, m) // one of three voters survives
				break
			}
		}
		for _, m := range c.machines {
			if !c.isVoter(m) {
				survivors = append(survivors, m)
			}
		}
		broken := survivors[len(survivors)-1]
		for _, m := range c.machines {
			if !slices.Contains(survivors, m) {
				c.PowerOff(m)
			}
		}
		c.advance(5 * time.Second)
		var failing *corev1.Pod
		for _, p := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
			if p.Spec.NodeName == broken.Name {
				failing = p
			}
		}
		addr := netip.MustParseAddr(failing.Status.PodIP)
		routed := func(want bool) func() string {
			return func() string {
				for _, m := range survivors {
					if slices.Contains(webEndpoints(m), addr) != want {
						return fmt.Sprintf("%s routes to %v", m.Name, webEndpoints(m))
					}
				}
				return ""
			}
		}
		c.eventually(time.Second, "the Pod is an endpoint of the Service", routed(true))
		for range 6 { // increase the restart backoff
			for _, s := range broken.running() {
				if s.ID.Pod == string(failing.UID) {
					broken.driver.Exit(s.ID, 1)
				}
			}
			time.Sleep(time.Second)
		}
		c.eventually(5*time.Second, "no node routes to the Pod", routed(false))
		c.eventually(time.Minute, "the Pod is an endpoint again", routed(true))
		for _, m := range c.machines {
			if !slices.Contains(survivors, m) {
				c.Start(m)
			}
		}
		c.eventually(time.Minute, "the cluster is healthy again", c.settled)
	})
}

// webEndpoints returns the addresses to which m routes the web Service.
func webEndpoints(m *Machine) (out []netip.Addr) {
	f := loadbalancer.Frontend{Addr: netip.MustParseAddr("10.96.7.7"), Protocol: loadbalancer.TCP, Port: 80}
	for _, e := range m.table.Config().Frontends[f].Endpoints {
		out = append(out, e.Addr())
	}
	return out
}
