package agenttest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// published is a Deployment to which users also apply bad versions. Its first version is good, so
// there is always a revision to roll back to.
const published = "published"

// crashCommand is a command that fails shortly after it starts.
const crashCommand = "crash"

// publishedManifest returns a good or bad manifest for published.
func publishedManifest(replicas, number int, good bool) []byte {
	manifest := string(deployment(published, replicas, number))
	// A crashing container is ready until it exits.
	manifest = strings.Replace(manifest, "spec:\n", "spec:\n  minReadySeconds: 1\n", 1)
	if !good {
		manifest = strings.Replace(manifest, "        image:", "        command: ["+crashCommand+"]\n        image:", 1)
	}
	return []byte(manifest)
}

func isBad(spec *corev1.PodSpec) bool {
	return len(spec.Containers[0].Command) > 0 && spec.Containers[0].Command[0] == crashCommand
}

// publish rolls out good and bad versions with varying replica counts.
func (u *users) publish(ctx context.Context, random *rand.Rand, number int) {
	select {
	case <-ctx.Done():
	case <-u.canPublish:
	}
	for ctx.Err() == nil {
		replicas := 1 + random.IntN(4)
		v := 1 + random.IntN(5)
		good := random.IntN(2) == 0
		u.call(ctx, random, number, func(ctx context.Context, p *apiClient) {
			_, err := p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: publishedManifest(replicas, v, good)})
			u.cluster.trace.add("user", "%d published %d replicas of v%d, good: %t: %v", number, replicas, v, good, err)
		})
		pause := time.NewTimer(time.Duration(random.IntN(12000)) * time.Millisecond)
		select {
		case <-ctx.Done():
		case <-pause.C:
		}
		pause.Stop()
	}
}

// rollBackBadVersion rolls out a good version and then a bad one. The bad version must be rolled
// back automatically, even across a leader change, and no Pod of the good version may be lost.
func (c *Cluster) rollBackBadVersion(random *rand.Rand, work *users) {
	defer close(work.canPublish)
	const replicas = 3
	apply := func(manifest []byte) func() string {
		return func() string {
			p := c.newClient(0, c.machines[0])
			defer p.close()
			ctx, cancel := context.WithTimeout(c.t.Context(), callTimeout)
			defer cancel()
			return errorText(errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: manifest})))
		}
	}
	if !c.within(time.Minute, "a good version is applied", apply(publishedManifest(replicas, 1, true))) ||
		!c.within(time.Minute, "the rollout completes", func() string { return c.rolloutReasonIs(object.ReasonComplete) }) {
		return
	}
	checkAvailable := func(c *Cluster) {
		if good, all := c.publishedPods(); good < replicas || all > replicas+1 {
			c.fail("%d of %d good Pods are ready during a bad rollout, with %d Pods in total", good, replicas, all)
		}
	}
	if !c.within(time.Minute, "a bad version is applied", apply(publishedManifest(replicas, 2, false))) {
		return
	}
	c.advance(time.Duration(random.IntN(1500))*time.Millisecond, checkAvailable)
	if next := c.follower(); next != nil && random.IntN(2) == 0 {
		c.transfer(c.t.Context(), next)
	}
	c.within(20*time.Second, "the bad version is rolled back", func() string {
		checkAvailable(c)
		return c.rolloutReasonIs(object.ReasonRolledBack)
	})
}

func (c *Cluster) publishedDeployment() *appsv1.Deployment {
	for _, d := range decoded[appsv1.Deployment](c.stores.latest(), object.KindDeployment) {
		if d.Name == published {
			return d
		}
	}
	return &appsv1.Deployment{}
}

func isReady(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// publishedPods returns the number of ready Pods of a good version and the total number of Pods. It
// ignores terminating Pods.
func (c *Cluster) publishedPods() (good, all int) {
	for _, p := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
		if p.Labels["app"] != published || p.DeletionTimestamp != nil {
			continue
		}
		all++
		if !isBad(&p.Spec) && isReady(p) {
			good++
		}
	}
	return good, all
}

// rolloutReasonIs returns "" if the Deployment's Progressing condition has the given reason.
func (c *Cluster) rolloutReasonIs(reason string) string {
	switch cond := apps.Condition(c.publishedDeployment(), appsv1.DeploymentProgressing); cond.Reason {
	case reason:
		return ""
	case "":
		return "there is no Progressing condition"
	default:
		return fmt.Sprintf("Progressing is %s: %s", cond.Reason, cond.Message)
	}
}

// onlyGoodVersionsRun returns "" if no Pod runs a bad version and the Deployment reports the right
// outcome for the last version applied.
func (c *Cluster) onlyGoodVersionsRun() string {
	d := c.publishedDeployment()
	if d.Name == "" {
		return ""
	}
	for _, p := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
		if isBad(&p.Spec) {
			return fmt.Sprintf("Pod %s has a bad version; %s", p.Name, c.rolloutReasonIs(object.ReasonRolledBack))
		}
	}
	if isBad(&d.Spec.Template.Spec) {
		return c.rolloutReasonIs(object.ReasonRolledBack)
	}
	return c.rolloutReasonIs(object.ReasonComplete)
}

// publishedRevisions returns the Deployment's Revisions.
func (c *Cluster) publishedRevisions() []*object.Revision {
	var out []*object.Revision
	for _, r := range decoded[object.Revision](c.stores.latest(), object.KindRevision) {
		if r.Spec.Template.Labels["app"] == published {
			out = append(out, r)
		}
	}
	return out
}

// badVersionsAreNotHealthy checks that a version that exits immediately is never a rollback target.
func badVersionsAreNotHealthy(c *Cluster) {
	if c.stores.latest() == nil {
		return
	}

	for _, r := range c.publishedRevisions() {
		if isBad(&r.Spec.Template.Spec) && r.Status.Healthy != nil {
			c.fail("revision %d of a bad version is healthy: %s", r.Spec.Number, c.describePublished())
		}
	}
}

// tracePublished returns a check that adds each change of the Deployment's rollout to the trace.
func tracePublished() check {
	last := ""
	return func(c *Cluster) {
		if c.stores.latest() == nil {
			return
		}

		if now := c.describePublished(); now != last {
			last = now
			c.trace.add("ROLLOUT", "%s", now)
		}
	}
}

// describePublished describes the Deployment's progress, the health of its revisions, and its Pods.
func (c *Cluster) describePublished() string {
	parts := []string{apps.Condition(c.publishedDeployment(), appsv1.DeploymentProgressing).Reason}
	for _, r := range c.publishedRevisions() {
		parts = append(parts, fmt.Sprintf("revision %d (bad: %t, healthy: %t, failed: %t)",
			r.Spec.Number, isBad(&r.Spec.Template.Spec), r.Status.Healthy != nil, r.Status.Failure != nil))
	}

	for _, p := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
		if p.Labels["app"] != published || p.DeletionTimestamp != nil {
			continue
		}
		exits := 0
		for i := range p.Status.ContainerStatuses {
			exits += core.OwnExits(p, &p.Status.ContainerStatuses[i])
		}
		parts = append(parts, fmt.Sprintf("%s on %s (revision %s, ready: %t, exits: %d)",
			p.Name, p.Spec.NodeName, p.Annotations[object.AnnotationRevision], isReady(p), exits))
	}
	return strings.Join(parts, "; ")
}
