package agenttest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// autoscaler is of a kind that the first release does not know.
const autoscaler = `
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 3
  maxReplicas: 5
`

// applyOnce applies a manifest at a machine and returns what is said against it.
func (c *Cluster) applyOnce(m *Machine, manifest string) string {
	p := c.person(0, m)
	defer p.close()
	ctx, cancel := context.WithTimeout(context.Background(), callPatience)
	defer cancel()
	return text(errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(manifest)})))
}

// heldBack is what status says at a machine of a format that waits.
func (c *Cluster) heldBack(m *Machine) string {
	p := c.person(0, m)
	defer p.close()
	ctx, cancel := context.WithTimeout(context.Background(), callPatience)
	defer cancel()
	res, err := p.Status(ctx, &skeinv1.StatusRequest{})
	if err != nil {
		return err.Error()
	}
	for line := range strings.Lines(res.GetText()) {
		if _, why, ok := strings.Cut(line, "waits until every node reads it: "); ok {
			return strings.TrimSpace(why)
		}
	}
	return ""
}

// A cluster of the first release is upgraded node by node. What is new waits for the last.
func TestANewKindWaitsForTheLastNodeOfTheRelease(t *testing.T) {
	t.Parallel()
	if agent.DefaultFormat == object.FormatReleased {
		t.Fatal("this build writes nothing that the release does not")
	}
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		c := emptyCluster(t, 1)
		root := t.TempDir()
		for i := range 3 {
			c.add(uint64(1+i), root).format = object.FormatReleased
		}
		c.form(3)
		c.write("web")
		c.put(c.machines[0], agent.DefaultFormat)
		c.put(c.machines[1], agent.DefaultFormat)
		waits := func(why string) {
			for _, m := range c.machines[:2] {
				c.eventually(time.Minute, "status of "+m.Name+" names the node", func() string {
					if c.leader() == c.machines[2] { // it answers, and knows of no newer format
						c.transfer(t.Context(), c.machines[0])
					}
					if got := c.heldBack(m); got != why {
						return fmt.Sprintf("%q, want %q", got, why)
					}
					return ""
				})
			}
			for _, m := range c.machines {
				if m.run == nil {
					continue
				}
				if got := c.applyOnce(m, autoscaler); !strings.Contains(got, "HorizontalPodAutoscaler") {
					c.fail("%s answers %q, want a refusal of the kind", m.Name, got)
				}
			}
			if all := decoded[autoscalingv2.HorizontalPodAutoscaler](c.stores.best(), object.KindHorizontalPodAutoscaler); len(all) > 0 {
				c.fail("while %s, the log holds the new kind", why)
			}
		}
		waits(fmt.Sprintf("n3 reads format %d", object.FormatReleased))
		c.PowerOff(c.machines[2])
		waits("n3 is away")
		c.machines[2].format = agent.DefaultFormat
		c.Start(c.machines[2])
		c.eventually(time.Minute, "it is applied once the last node is upgraded", func() string { return c.applyOnce(c.machines[2], autoscaler) })
		c.eventually(time.Minute, "the Deployment is scaled", func() string {
			web := decoded[appsv1.Deployment](c.stores.best(), object.KindDeployment)[0]
			if n := web.Status.ReadyReplicas; n != 3 {
				return fmt.Sprintf("it has %d Pods that are ready", n)
			}
			return c.settled()
		})
		for _, m := range c.machines {
			if got := c.heldBack(m); got != "" {
				c.fail("status of %s still says: %s", m.Name, got)
			}
		}
		c.Stop()
		for _, p := range c.failed() {
			t.Error(p)
		}
	})
}
