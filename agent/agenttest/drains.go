package agenttest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// guarded is a Deployment whose Pods are never deleted by users. Its strategy stops Pods before
// creating replacements, so only its disruption budget keeps guardedMinAvailable Pods running.
const (
	guarded             = "guarded"
	guardedPods         = 8 // so that at least one node has two Pods
	guardedMinAvailable = 7
)

func guardedManifest() []byte {
	manifest := strings.Replace(string(deployment(guarded, guardedPods, 1)), "  selector:\n",
		"  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 100%}}\n  selector:\n", 1)
	return fmt.Appendf([]byte(manifest), `---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: %[1]s}
spec:
  minAvailable: %[2]d
  selector: {matchLabels: {app: %[1]s}}
`, guarded, guardedMinAvailable)
}

// drainNodes repeatedly drains and uncordons nodes, except during withoutDrains.
func (u *users) drainNodes(ctx context.Context, random *rand.Rand, number int) {
	for ctx.Err() == nil {
		u.cluster.drains.Add(1) // Increment before checking drainsBlocked: withoutDrains does the reverse.
		if u.cluster.drainsBlocked.Load() {
			u.cluster.drains.Add(-1)
			u.call(ctx, random, number, func(context.Context, *apiClient) {}) // idle
			continue
		}
		u.drainOne(ctx, random, number)
		u.cluster.drains.Add(-1)
	}
}

func (u *users) drainOne(ctx context.Context, random *rand.Rand, number int) {
	node := u.cluster.machines[random.IntN(len(u.cluster.machines))].Name
	timeout := time.Duration(1+random.IntN(8)) * time.Second
	volumes := random.IntN(2) == 0
	u.call(ctx, random, number, func(ctx context.Context, p *apiClient) {
		last, err := drain(ctx, p, &skeinv1.DrainRequest{Node: node, TimeoutMs: timeout.Milliseconds(), Volumes: volumes})
		u.cluster.trace.add("user", "%d drained %s for %s, volumes: %t: %v, %v", number, node, timeout, volumes, last, err)
	})
	for uncordoned := false; !uncordoned && ctx.Err() == nil; { // Pods could not return to their volumes on a cordoned node
		u.call(ctx, random, number, func(ctx context.Context, p *apiClient) {
			err := uncordon(ctx, p, node)
			u.cluster.trace.add("user", "%d uncordoned %s: %v", number, node, err)
			uncordoned = err == nil || connect.CodeOf(err) == connect.CodeNotFound
		})
	}
}

// withoutDrains calls do while no drain is in progress. A drain can change the leader, which
// restarts the leader's timers.
func (c *Cluster) withoutDrains(do func()) {
	c.drainsBlocked.Store(true)
	defer c.drainsBlocked.Store(false)
	if c.within(time.Minute, "all drains have finished", func() string {
		if n := c.drains.Load(); n > 0 {
			return fmt.Sprintf("%d drains are in progress", n)
		}
		return ""
	}) {
		do()
	}
}

// drain runs a drain until it finishes or its stream fails.
func drain(ctx context.Context, p *apiClient, req *skeinv1.DrainRequest) (*skeinv1.AwaitResponse, error) {
	stream, err := p.Drain(ctx, req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = stream.Close() }() // Receive returns the relevant error
	for {
		message, err := stream.Receive()
		if err != nil || message.GetDone() {
			return message, err
		}
	}
}

func uncordon(ctx context.Context, p *apiClient, node string) error {
	return errOf(p.Patch(ctx, &skeinv1.PatchRequest{
		Object: &skeinv1.ObjectRef{Kind: "node", Name: node}, MergePatch: []byte(`{"spec":{"unschedulable":null}}`),
	}))
}

// uncordonAll uncordons all nodes and removes their taints.
func (c *Cluster) uncordonAll() {
	for _, m := range c.machines {
		c.patchNode(m, `{"spec":{"unschedulable":null,"taints":null}}`)
	}
}

// readinessLag is how long the leader may act on a Pod's outdated readiness. The leader's writes
// race with the nodes' status updates.
const readinessLag = time.Second

// budgetRespected returns a check that a Pod of the given app is evicted only while at least
// minAvailable other Pods are ready.
func budgetRespected(app string, minAvailable int) check {
	ready := map[string]time.Time{} // when last seen ready, by UID
	terminating := map[string]bool{}
	return func(c *Cluster) {
		store := c.stores.latest()
		now := time.Now()
		if store == nil {
			return
		}
		evicted := ""
		for _, row := range store.List(object.KindPod, "", object.LabelIndex("app", app)) {
			p, err := read[corev1.Pod](row)
			if err != nil {
				continue
			}
			uid := string(p.UID)
			if p.DeletionTimestamp != nil {
				if last, wasReady := ready[uid]; wasReady && !terminating[uid] && now.Sub(last) <= checkInterval+time.Millisecond {
					evicted = p.Name
				}
				terminating[uid] = true
				delete(ready, uid)
				continue
			}
			if isReady(p) {
				ready[uid] = now
			}
		}
		available := 0
		for uid, last := range ready {
			if now.Sub(last) > readinessLag {
				delete(ready, uid)
				continue
			}
			available++
		}
		if evicted != "" && available < minAvailable {
			c.fail("%s was evicted while only %d other Pods were ready, want at least %d", evicted, available, minAvailable)
		}
	}
}
