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

// autoscaler is a manifest of a kind that the first release does not support.
const autoscaler = `
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 3
  maxReplicas: 5
`

// applyOnce applies a manifest through m and returns the error as a string.
func (c *Cluster) applyOnce(m *Machine, manifest string) string {
	p := c.newClient(0, m)
	defer p.close()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return errorText(errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(manifest)})))
}

// formatBlocker returns the reason that m's status gives for not raising the stored format, or "".
func (c *Cluster) formatBlocker(m *Machine) string {
	p := c.newClient(0, m)
	defer p.close()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	res, err := p.Status(ctx, &skeinv1.StatusRequest{})
	if err != nil {
		return err.Error()
	}
	for line := range strings.Lines(res.GetText()) {
		if _, reason, ok := strings.Cut(line, "are disabled until every node supports it: "); ok {
			return strings.TrimSpace(reason)
		}
	}
	return ""
}

// A cluster that runs the first release is upgraded node by node. A new kind is rejected until the
// last node is upgraded.
func TestNewKindRequiresAllNodesUpgraded(t *testing.T) {
	t.Parallel()
	if agent.DefaultFormat == object.FormatReleased {
		t.Fatal("this build has the same stored format as the release")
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
		c.restartWithFormat(c.machines[0], agent.DefaultFormat)
		c.restartWithFormat(c.machines[1], agent.DefaultFormat)
		checkBlocked := func(reason string) {
			for _, m := range c.machines[:2] {
				c.eventually(time.Minute, "the status of "+m.Name+" names the node", func() string {
					if c.leader() == c.machines[2] { // an old leader is unaware of the newer format
						c.transfer(t.Context(), c.machines[0])
					}
					if got := c.formatBlocker(m); got != reason {
						return fmt.Sprintf("got %q, want %q", got, reason)
					}
					return ""
				})
			}
			for _, m := range c.machines {
				if m.proc == nil {
					continue
				}
				if got := c.applyOnce(m, autoscaler); !strings.Contains(got, "HorizontalPodAutoscaler") {
					c.fail("%s returned %q, want the kind to be rejected", m.Name, got)
				}
			}
			if all := decoded[autoscalingv2.HorizontalPodAutoscaler](c.stores.latest(), object.KindHorizontalPodAutoscaler); len(all) > 0 {
				c.fail("the new kind was stored while %s", reason)
			}
		}
		checkBlocked(fmt.Sprintf("n3 supports format %d", object.FormatReleased))
		c.PowerOff(c.machines[2])
		checkBlocked("n3 is unreachable")
		c.machines[2].format = agent.DefaultFormat
		c.Start(c.machines[2])
		c.eventually(time.Minute, "the autoscaler is accepted after the last upgrade", func() string { return c.applyOnce(c.machines[2], autoscaler) })
		c.eventually(time.Minute, "the Deployment is scaled", func() string {
			web := decoded[appsv1.Deployment](c.stores.latest(), object.KindDeployment)[0]
			if n := web.Status.ReadyReplicas; n != 3 {
				return fmt.Sprintf("%d Pods are ready", n)
			}
			return c.settled()
		})
		for _, m := range c.machines {
			if got := c.formatBlocker(m); got != "" {
				c.fail("the status of %s still reports: %s", m.Name, got)
			}
		}
		c.Stop()
		for _, p := range c.failed() {
			t.Error(p)
		}
	})
}
