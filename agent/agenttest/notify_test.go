package agenttest

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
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

			seen = len(all)
			if !slices.Equal(got, want) {
				c.fail("got the notifications %q, want %q", got, want)
			}
		}
		c.addWebhook(20 * time.Second)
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

const failingObjects = `
apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  ttlSecondsAfterFinished: 0
  backoffLimit: 0
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: "program:v1", command: [` + crashCommand + `]}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: "* * * * *"
  failedJobsHistoryLimit: 0
  jobTemplate:
    spec:
      ttlSecondsAfterFinished: 0
      backoffLimit: 0
      template: {spec: {restartPolicy: Never, containers: [{name: c, image: "program:v1", command: [` + crashCommand + `]}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: site}
spec:
  tls: [{hosts: [site.test], secretName: missing}]
  rules: [{host: site.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
`

// TestFailuresNotify checks that a rollback, a failed backup, a missing certificate, and failed Jobs
// that are deleted at once each send one notification.
func TestFailuresNotify(t *testing.T) {
	t.Parallel()
	inCluster(t, 1, func(c *Cluster) {
		c.addWebhook(20 * time.Second)
		c.apply(string(deployment("web", 1, 1)), webService, string(publishedManifest(1, 1, true)))
		c.apply(string(c.bucket.secret()), string(c.statefulManifest(1, 1, true)))
		c.advance(10 * time.Second)
		if err := c.bucket.objects.ForceDeleteBucket(bucketName); err != nil {
			c.fail("%v", err)
		}
		c.apply(string(publishedManifest(1, 2, false)), failingObjects)
		c.advance(2 * time.Minute)
		want := map[string]string{
			"deployment": "rolled back", "persistentvolumeclaim": "backup", "ingress": "has no certificate",
			"job": "backoff limit", "cronjob": "failed",
		}
		missing := maps.Clone(want)
		objects := map[string]bool{}
		for _, m := range c.webhook.received() {
			kind, _, _ := strings.Cut(m.Object, "/")
			if text, ok := want[kind]; !ok || objects[m.Object] || m.Status != delivery.Firing || !strings.Contains(m.Summary, text) || m.Remedy == "" {
				c.fail("unexpected notification: %+v", m.Message)
			}
			objects[m.Object] = true
			delete(missing, kind)
		}
		if len(missing) > 0 {
			c.fail("missing notifications: %v", missing)
		}
	})
}
