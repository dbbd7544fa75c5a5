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

// emptied waits until no Pod is on a machine, whoever leads.
func (c *Cluster) emptied(node string) {
	c.eventually(time.Minute, node+" is empty", func() string {
		if n := len(c.stores.best().List(object.KindPod, "", object.NodeIndex(node))); n > 0 {
			return fmt.Sprintf("%d Pods are there", n)
		}
		return ""
	})
}

// TestADrainGoesOnWhenItsLeaderDies kills whoever leads at many moments of a drain, that
// of the machine that is drained too.
func TestADrainGoesOnWhenItsLeaderDies(t *testing.T) {
	t.Parallel()
	for _, after := range []int{0, 30, 100, 300, 700, 1500} {
		t.Run(fmt.Sprint(after, "ms"), func(t *testing.T) {
			t.Parallel()
			inCluster(t, 5, func(c *Cluster) {
				c.user(func(ctx context.Context, p *person) error {
					return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: guardedManifest()}))
				})
				if !c.eventually(time.Minute, "all is well", c.settled) {
					return
				}
				lead := c.leader()
				node, on := "", map[string]int{}
				for _, p := range decoded[corev1.Pod](c.stores.best(), object.KindPod) {
					on[p.Spec.NodeName]++
					if p.Spec.NodeName != lead.Name && on[p.Spec.NodeName] > on[node] {
						node = p.Spec.NodeName
					}
				}
				c.pass(time.Second) // what is ready now is known
				done := make(chan struct{})
				go func() {
					defer close(done)
					ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
					defer cancel()
					p := c.person(7, c.machines[0])
					defer p.close()
					for ctx.Err() == nil { // as the command line does
						if last, err := drain(ctx, p, &skeinv1.DrainRequest{Node: node, TimeoutMs: time.Minute.Milliseconds()}); err == nil && last.GetDone() {
							return
						}
						time.Sleep(200 * time.Millisecond)
					}
				}()
				c.pass(time.Duration(after) * time.Millisecond)
				c.Kill(lead)
				c.pass(3 * time.Second)
				c.Start(lead)
				c.pass(10 * time.Second)
				<-done
				c.emptied(node)
				c.eventually(time.Minute, "all is well", c.settled)
			})
		})
	}
}

// TestTheLeaderIsDrainedOnceAnotherLeads asks for it by the leader itself.
func TestTheLeaderIsDrainedOnceAnotherLeads(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		c.user(func(ctx context.Context, p *person) error {
			return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: guardedManifest()}))
		})
		if !c.eventually(time.Minute, "all is well", c.settled) {
			return
		}
		lead := c.leader()
		c.pass(time.Second)
		c.user(func(ctx context.Context, p *person) error {
			_, err := drain(ctx, p, &skeinv1.DrainRequest{Node: lead.Name, TimeoutMs: 30_000})
			return err
		})
		c.pass(time.Second)
		c.emptied(lead.Name)
		if now := c.leader(); now == nil || now == lead {
			c.fail("%s still leads", lead.Name)
		}
		c.uncordonAll()
		c.eventually(time.Minute, "all is well", c.settled)
	})
}
