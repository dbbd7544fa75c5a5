package agenttest

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/failover/failovertest"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// TestPowerLossIsAsPredicted needs a steady cluster, so it is not a trial: the simulated users keep
// changing the workloads during those.
func TestPowerLossIsAsPredicted(t *testing.T) {
	t.Parallel()
	for role, choose := range map[string]func(*Cluster) *Machine{"leader": (*Cluster).leader, "follower": (*Cluster).follower} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			inCluster(t, 3, func(c *Cluster) {
				c.callAPI(func(ctx context.Context, p *apiClient) error {
					return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: guardedManifest()}))
				})
				if !c.eventually(time.Minute, "the cluster is healthy", c.settled) {
					return
				}
				pods := func() (out []corev1.Pod) {
					for _, p := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
						out = append(out, *p)
					}
					return out
				}
				c.callAPI(func(ctx context.Context, p *apiClient) error { // some Pods started before all nodes had joined
					stream, err := p.Rebalance(ctx, &skeinv1.RebalanceRequest{})
					for err == nil {
						_, err = stream.Receive()
					}
					if errors.Is(err, io.EOF) {
						return nil
					}
					return err
				})
				c.advance(10 * time.Second)
				victim := choose(c)
				before := pods()
				var resp *skeinv1.PredictFailoverResponse
				c.callAPI(func(ctx context.Context, p *apiClient) (err error) {
					resp, err = p.PredictFailover(ctx, &skeinv1.PredictFailoverRequest{Nodes: []string{victim.Name}})
					return err
				})
				if len(resp.GetNodes()) != 1 || len(resp.GetNodes()[0].GetWorkloads()) == 0 || !resp.GetNodes()[0].GetQuorum().GetKept() {
					t.Errorf("got %v, want a node with workloads whose loss keeps the quorum", resp)
					return
				}
				c.PowerOff(victim)
				c.advance(20 * time.Second)
				if diffs := failovertest.Compare(resp.GetNodes()[0], before, pods(), 15*time.Second); len(diffs) > 0 {
					t.Error(strings.Join(diffs, "\n"))
				}
			})
		})
	}
}
