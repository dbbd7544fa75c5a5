package agenttest

import (
	"context"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/cluster/lease"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// activePods returns the number of a Deployment's Pods on m that are running and not frozen.
func (m *Machine) activePods(app string) (n int) {
	for _, s := range m.running() {
		if spec, ok := m.driver.Spec(s.ID); ok && strings.HasPrefix(spec.Sandbox.Name, app+"-") && !m.driver.Frozen(s.ID.Pod) {
			n++
		}
	}
	return n
}

func TestIsolatedNodeStopsOnlyAnnotatedPods(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		stop := strings.Replace(string(deployment("stop", 3, 1)), "      labels: {", "      annotations: {skein.dev/when-isolated: stop}\n      labels: {", 1)
		for _, manifest := range []string{stop, string(deployment("keep", 3, 1))} {
			c.callAPI(func(ctx context.Context, p *apiClient) error {
				return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(manifest)}))
			})
		}
		if !c.eventually(time.Minute, "all Pods are running", c.settled) {
			return
		}
		before := map[string]int{}
		for _, m := range c.machines {
			if n := m.activePods("stop"); n != 1 {
				c.fail("got %d Pods with when-isolated: stop on %s, want 1", n, m.Name)
			}
			before[m.Name] = m.activePods("keep")
			c.isolate(m)
		}
		time.Sleep(lease.Freeze - lease.Renew - 500*time.Millisecond) // the last renewal may be lease.Renew old
		for _, m := range c.machines {
			if m.activePods("stop") != 1 {
				c.fail("%s stopped its Pod too early", m.Name)
			}
		}
		time.Sleep(lease.Kill - lease.Freeze + lease.Renew + time.Second)
		after := map[string]int{}
		for _, m := range c.machines {
			if m.activePods("stop") != 0 {
				c.fail("%s is isolated but still runs a Pod with when-isolated: stop", m.Name)
			}
			after[m.Name] = m.activePods("keep")
		}
		if !maps.Equal(before, after) {
			c.fail("Pods that must keep running: %v before isolation, %v after", before, after)
		}
		c.heal()
		c.eventually(time.Minute, "all Pods are running again", c.settled)
	})
}
