package agenttest

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/object/cluster"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// quorumProblem is reported without a leader, so its incidents are not stored, and each side of a
// partition may report one.
const quorumProblem = "cluster:quorum"

// addWebhook adds the target "hook", which receives the problems that last for the given time.
func (c *Cluster) addWebhook(after time.Duration) {
	c.eventually(time.Minute, "the notification target is added", func() string {
		p := c.newClient(0, c.machines[0])
		defer p.close()
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		return errorText(errOf(p.AddNotificationTarget(ctx, &skeinv1.AddNotificationTargetRequest{
			Name: "hook", Type: delivery.Webhook, Url: "http://hook.test/", AfterSeconds: int64(after.Seconds()), Replace: true,
		})))
	})
}

// notifiesOnce returns a check that each incident sends one notification and then at most one
// resolution, with the same ID. Only a restart or a change of leader may repeat a message.
func notifiesOnce() check {
	seen := 0
	last := map[string]notification{} // by incident ID
	open := map[string]string{}       // the incident ID of each problem
	return func(c *Cluster) {
		for _, m := range c.webhook.received()[seen:] {
			seen++
			c.trace.add("CHECK", "notification %s: %s %s", m.ID, m.Status, m.Problem)
			previous, known := last[m.ID]
			last[m.ID] = m
			switch {
			case known && previous.Problem != m.Problem:
				c.fail("incident %s is about both %s and %s", m.ID, previous.Problem, m.Problem)
			case m.Problem == quorumProblem && known:
			case known && previous.Status == m.Status && previous.term == m.term:
				c.fail("one leader sent the %s message of incident %s (%s) twice", m.Status, m.ID, m.Problem)
			case !known && m.Status == delivery.Resolved:
				c.fail("incident %s (%s) was resolved without a notification", m.ID, m.Problem)
			case previous.Status == delivery.Resolved && m.Status == delivery.Firing:
				c.fail("incident %s (%s) was reported after its resolution", m.ID, m.Problem)
			case !known && m.Problem != quorumProblem && open[m.Problem] != "":
				c.fail("%s has two open incidents, %s and %s", m.Problem, open[m.Problem], m.ID)
			}
			if m.Status == delivery.Firing {
				open[m.Problem] = m.ID
			} else if open[m.Problem] == m.ID {
				delete(open, m.Problem)
			}
		}
	}
}

// incidentsAreRecorded reports a difference between the incidents that the webhook considers open
// and the stored ones. An incident that is not stored would never get its resolution. Comparing
// them saves waiting for the resolutions of flapping problems, which can take 15 minutes.
func (c *Cluster) incidentsAreRecorded() string {
	var open, stored []string
	delivered := map[string]bool{}
	for _, m := range c.webhook.received() {
		delivered[m.ID] = true
		open = slices.DeleteFunc(open, func(id string) bool { return id == m.ID })
		if m.Status == delivery.Firing && m.Problem != quorumProblem {
			open = append(open, m.ID)
		}
	}
	for _, t := range decoded[cluster.NotificationTarget](c.stores.latest(), cluster.KindNotificationTarget) {
		for _, in := range t.Status.Incidents {
			if !in.Notice || !delivered[in.ID] { // a notice has no resolution, but stays stored for a while
				stored = append(stored, in.ID)
			}
		}
	}
	slices.Sort(open)
	slices.Sort(stored)
	if !slices.Equal(open, stored) {
		return fmt.Sprintf("the webhook has the open incidents %q, but %q are stored", open, stored)
	}
	return ""
}
