package agenttest

import (
	"context"
	"flag"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var nodeHoursFlag = flag.Float64("nodehours", 0.5, "virtual hours to test for false alarms, summed over all nodes")

// stalls are the possible durations of the pauses. On average, each machine is paused every 30
// seconds.
var stalls = []time.Duration{300 * time.Millisecond, 600 * time.Millisecond, 1500 * time.Millisecond}

// placement returns the node of each Pod by UID.
func (c *Cluster) placement() map[string]string {
	out := map[string]string{}
	for _, p := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
		if p.DeletionTimestamp == nil {
			out[string(p.UID)] = p.Spec.NodeName
		}
	}
	return out
}

// TestNoFalseAlarms drops 5% of datagrams and pauses machines, including the leader. No Pod may be
// rescheduled or restarted.
func TestNoFalseAlarms(t *testing.T) {
	t.Parallel()
	const size = 5
	hours := *nodeHoursFlag
	inCluster(t, size, func(c *Cluster) {
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: deployment("web", 2*size, 1)}))
		})
		if !c.eventually(time.Minute, "all Pods are running", c.settled) {
			return
		}
		before := c.placement()
		start := time.Now()
		count := 0
		c.net.SetLoss(0.05)
		random := rand.New(rand.NewPCG(1, 1))
		for time.Since(start) < time.Duration(hours*float64(time.Hour)/size) {
			m := c.machines[random.IntN(size)]
			c.Pause(m)
			time.Sleep(stalls[random.IntN(len(stalls))])
			c.Resume(m)
			count++
			c.advance(time.Duration(random.Int64N(int64(time.Minute / size))))
			if now := c.placement(); !maps.Equal(before, now) {
				c.fail("Pods were rescheduled after %v and %d stalls: got %v, want %v", time.Since(start), count, now, before)
				return
			}
		}
		c.net.SetLoss(0)
		c.eventually(time.Minute, "the cluster is healthy", c.settled)
		for _, p := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
			for _, s := range p.Status.ContainerStatuses {
				if s.RestartCount != 0 {
					c.fail("a container of %s was restarted", p.Name)
				}
			}
		}
		t.Logf("%.1f node-hours, %d stalls", size*time.Since(start).Hours(), count)
	})
}
