package agenttest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/delivery"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// TestOneNotificationPerIncident checks that a healthy rollout sends nothing, and that the loss of
// the leader's node and the loss of quorum each send one notification and one resolution.
func TestOneNotificationPerIncident(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		seen := 0
		expect := func(wait time.Duration, want ...string) {
			c.advance(wait)
			all := c.webhook.received()
			var got []string
			for _, m := range all[seen:] {
				got = append(got, m.Status+" "+m.Problem)
				if m.Status == delivery.Resolved && m.ID != all[seen-1].ID {
					c.fail("the resolution of %s has ID %s, want %s", m.Problem, m.ID, all[seen-1].ID)
				}
			}
			if seen = len(all); !slices.Equal(got, want) {
				c.fail("got the notifications %q, want %q", got, want)
			}
		}
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			return errOf(p.AddNotificationTarget(ctx, &skeinv1.AddNotificationTargetRequest{Name: "hook", Type: delivery.Webhook, Url: "http://hook.test/", AfterSeconds: 20}))
		})
		for version := 1; version <= 2; version++ {
			c.callAPI(func(ctx context.Context, p *apiClient) error {
				return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: deployment("web", 6, version)}))
			})
			expect(20 * time.Second)
		}

		lost := c.leader()
		c.PowerOff(lost)
		expect(time.Minute, "firing node/"+lost.Name+":down")
		c.Start(lost)
		expect(90*time.Second, "resolved node/"+lost.Name+":down")

		c.PowerOff(c.machines[0])
		c.PowerOff(c.machines[1])
		expect(time.Minute, "firing cluster:quorum")
		c.Start(c.machines[0])
		c.Start(c.machines[1])
		expect(time.Minute, "resolved cluster:quorum")
	})
}
