package agenttest

import (
	"context"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// awaitEmpty waits until no Pod is bound to a node.
func (c *Cluster) awaitEmpty(node string) {
	c.eventually(time.Minute, node+" is empty", func() string {
		if n := len(c.stores.latest().List(object.KindPod, "", object.NodeIndex(node))); n > 0 {
			return fmt.Sprintf("%d Pods remain", n)
		}
		return ""
	})
}

// TestDrainSurvivesLeaderFailure kills the leader at various points during a drain.
func TestDrainSurvivesLeaderFailure(t *testing.T) {
	t.Parallel()
	for _, after := range []int{0, 30, 100, 300, 700, 1500} {
		t.Run(fmt.Sprint(after, "ms"), func(t *testing.T) {
			t.Parallel()
			inCluster(t, 5, func(c *Cluster) {
				c.callAPI(func(ctx context.Context, p *apiClient) error {
					return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: guardedManifest()}))
				})
				if !c.eventually(time.Minute, "the cluster is healthy", c.settled) {
					return
				}
				lead := c.leader()
				node := ""
				podCounts := map[string]int{}
				for _, p := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
					podCounts[p.Spec.NodeName]++
					if p.Spec.NodeName != lead.Name && podCounts[p.Spec.NodeName] > podCounts[node] {
						node = p.Spec.NodeName
					}
				}
				c.advance(time.Second) // let the leader see the current readiness
				done := make(chan struct{})
				go func() {
					defer close(done)
					ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
					defer cancel()
					p := c.newClient(7, c.machines[0])
					defer p.close()
					for ctx.Err() == nil { // retry like the CLI
						if last, err := drain(ctx, p, &skeinv1.DrainRequest{Node: node, TimeoutMs: time.Minute.Milliseconds()}); err == nil && last.GetDone() {
							return
						}
						time.Sleep(200 * time.Millisecond)
					}
				}()
				c.advance(time.Duration(after) * time.Millisecond)
				c.Kill(lead)
				c.advance(3 * time.Second)
				c.Start(lead)
				c.advance(10 * time.Second)
				<-done
				c.awaitEmpty(node)
				c.eventually(time.Minute, "the cluster is healthy", c.settled)
			})
		})
	}
}

// TestDrainLeader checks that draining the leader transfers leadership.
func TestDrainLeader(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: guardedManifest()}))
		})
		if !c.eventually(time.Minute, "the cluster is healthy", c.settled) {
			return
		}
		lead := c.leader()
		c.advance(time.Second)
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			_, err := drain(ctx, p, &skeinv1.DrainRequest{Node: lead.Name, TimeoutMs: 30_000})
			return err
		})
		c.advance(time.Second)
		c.awaitEmpty(lead.Name)
		if now := c.leader(); now == nil || now == lead {
			c.fail("%s is still the leader", lead.Name)
		}
		c.uncordonAll()
		c.eventually(time.Minute, "the cluster is healthy", c.settled)
	})
}
