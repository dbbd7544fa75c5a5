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

// guarded is a Deployment that nobody but the cluster takes Pods of. It stops Pods
// before it makes others, so that its budget alone keeps guardedLeast of them.
const (
	guarded      = "guarded"
	guardedPods  = 8 // so that some machine has two
	guardedLeast = 7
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
`, guarded, guardedLeast)
}

// maintain drains machines and takes them back into use, but not while the cluster is to be steady.
func (u *users) maintain(ctx context.Context, random *rand.Rand, number int) {
	for ctx.Err() == nil {
		u.cluster.drains.Add(1) // first: who waits for the end of drains has asked for none already
		if u.cluster.steady.Load() {
			u.cluster.drains.Add(-1)
			u.with(ctx, random, number, func(context.Context, *person) {}) // it rests
			continue
		}
		u.maintainOne(ctx, random, number)
		u.cluster.drains.Add(-1)
	}
}

func (u *users) maintainOne(ctx context.Context, random *rand.Rand, number int) {
	node := u.cluster.machines[random.IntN(len(u.cluster.machines))].Name
	patience, volumes := time.Duration(1+random.IntN(8))*time.Second, random.IntN(2) == 0
	u.with(ctx, random, number, func(ctx context.Context, p *person) {
		last, err := drain(ctx, p, &skeinv1.DrainRequest{Node: node, TimeoutMs: patience.Milliseconds(), Volumes: volumes})
		u.cluster.trace.add("user", "%d drained %s for %s, volumes: %t: %v, %v", number, node, patience, volumes, last, err)
	})
	for back := false; !back && ctx.Err() == nil; { // a machine left out would keep Pods from their data
		u.with(ctx, random, number, func(ctx context.Context, p *person) {
			err := uncordon(ctx, p, node)
			u.cluster.trace.add("user", "%d uncordoned %s: %v", number, node, err)
			back = err == nil || connect.CodeOf(err) == connect.CodeNotFound
		})
	}
}

// withoutDrains calls do while nobody drains: that may change the leader, who then counts anew.
func (c *Cluster) withoutDrains(do func()) {
	c.steady.Store(true)
	defer c.steady.Store(false)
	if c.within(time.Minute, "nobody drains any more", func() string {
		if n := c.drains.Load(); n > 0 {
			return fmt.Sprintf("%d do", n)
		}
		return ""
	}) {
		do()
	}
}

// drain follows a drain to its end, or until its stream breaks.
func drain(ctx context.Context, p *person, req *skeinv1.DrainRequest) (*skeinv1.AwaitResponse, error) {
	stream, err := p.Drain(ctx, req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = stream.Close() }() // what matters was said by Receive
	for {
		message, err := stream.Receive()
		if err != nil || message.GetDone() {
			return message, err
		}
	}
}

func uncordon(ctx context.Context, p *person, node string) error {
	return errOf(p.Patch(ctx, &skeinv1.PatchRequest{
		Object: &skeinv1.ObjectRef{Kind: "node", Name: node}, MergePatch: []byte(`{"spec":{"unschedulable":null}}`),
	}))
}

// uncordonAll has every machine in use again, and without a taint.
func (c *Cluster) uncordonAll() {
	for _, m := range c.machines {
		c.patchNode(m, `{"spec":{"unschedulable":null,"taints":null}}`)
	}
}

// knownFor is how long after a Pod is no longer ready the leader may not know: what it
// has planned goes into the log beside what a node reports.
const knownFor = time.Second

// budgetKept returns a check that Pods of a Deployment with a budget are asked to go only while
// enough others are ready.
func budgetKept(app string, least int) check {
	ready := map[string]time.Time{} // by uid, when last seen
	going := map[string]bool{}
	return func(c *Cluster) {
		store, now := c.stores.best(), time.Now()
		if store == nil {
			return
		}
		asked := ""
		for _, row := range store.List(object.KindPod, "", object.LabelIndex("app", app)) {
			p, err := read[corev1.Pod](row)
			if err != nil {
				continue
			}
			uid := string(p.UID)
			if p.DeletionTimestamp != nil {
				if last, was := ready[uid]; was && !going[uid] && now.Sub(last) <= lookEvery+time.Millisecond {
					asked = p.Name
				}
				going[uid] = true
				delete(ready, uid)
				continue
			}
			if isReady(p) {
				ready[uid] = now
			}
		}
		left := 0
		for uid, last := range ready {
			if now.Sub(last) > knownFor {
				delete(ready, uid)
				continue
			}
			left++
		}
		if asked != "" && left < least {
			c.fail("%s was asked to go, and only %d others are ready, not %d", asked, left, least)
		}
	}
}
