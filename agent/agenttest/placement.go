package agenttest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Pods that may not go everywhere.
const (
	apart  = "apart"  // a ReplicaSet of which no two Pods share a node
	barred = "barred" // a label of nodes that the DaemonSet stays away from

	notWhereBarred = "      affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: " +
		barred + ", operator: DoesNotExist}]}]}}}\n"

	// What people do to nodes.
	bar     = `{"metadata":{"labels":{"` + barred + `":"true"}}}`
	unbar   = `{"metadata":{"labels":{"` + barred + `":null}}}`
	untaint = `{"spec":{"taints":null}}`
)

func taint(effect corev1.TaintEffect) string {
	return fmt.Sprintf(`{"spec":{"taints":[{"key":"reserved","effect":%q}]}}`, effect)
}

// spreadOver is a line for a podTemplate, by which its Pods are spread evenly over the nodes.
func spreadOver(app string) string {
	return "      topologySpreadConstraints: [{maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: " + app + "}}}]\n"
}

func apartManifest() string {
	const selector = "{matchLabels: {app: " + apart + "}}"
	return "apiVersion: apps/v1\nkind: ReplicaSet\nmetadata: {name: " + apart + "}\nspec:\n  replicas: 2\n  selector: " + selector + podTemplate(apart, "serve", 1) +
		"      affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: " + selector + "}]}}\n"
}

func patch(ctx context.Context, p *person, kind, name, change string) error {
	return errOf(p.Patch(ctx, &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: kind, Name: name}, MergePatch: []byte(change)}))
}

// arrange labels nodes, and scales the ReplicaSet and deletes its Pods. Once the trials are over, which
// need every node for what has to move, it taints one at a time, too.
func (u *users) arrange(ctx context.Context, random *rand.Rand, number int) {
	change := func(kind, name, change string) (done bool) {
		u.with(ctx, random, number, func(ctx context.Context, p *person) {
			err := patch(ctx, p, kind, name, change)
			u.cluster.trace.add("user", "%d patched %s/%s with %s: %v", number, kind, name, change, err)
			done = err == nil || connect.CodeOf(err) == connect.CodeNotFound
		})
		return done
	}
	for ctx.Err() == nil {
		node := u.cluster.machines[random.IntN(len(u.cluster.machines))].Name
		switch choice := random.IntN(8); {
		case choice < 2:
			change("node", node, bar)
		case choice < 4:
			change("node", node, unbar)
		case choice == 4:
			change("replicaset", apart, fmt.Sprintf(`{"spec":{"replicas":%d}}`, 1+random.IntN(4)))
		case choice == 5:
			u.with(ctx, random, number, func(ctx context.Context, p *person) {
				u.cluster.trace.add("user", "%d deleted a pod of the replicaset: %v", number, u.deleteOne(ctx, p, random, apart))
			})
		case u.cluster.tried.Load():
			change("node", node, taint([]corev1.TaintEffect{corev1.TaintEffectNoSchedule, corev1.TaintEffectNoExecute}[choice%2]))
			pause(ctx, 3*time.Second)
			for done := false; !done && ctx.Err() == nil; {
				done = change("node", node, untaint)
			}
		}
		pause(ctx, 3*time.Second)
	}
}

func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}

// patchNode changes a node, if it has joined.
func (c *Cluster) patchNode(m *Machine, change string) {
	c.eventually(time.Minute, m.Name+" is patched with "+change, func() string {
		p := c.person(0, c.machines[0])
		defer p.close()
		ctx, cancel := context.WithTimeout(context.Background(), callPatience)
		defer cancel()
		if err := patch(ctx, p, "node", m.Name, change); connect.CodeOf(err) != connect.CodeNotFound {
			return text(err)
		}
		return ""
	})
}

// reserveOne is a trial: the DaemonSet leaves a node for its label, stays away for its taint, and comes
// back once it has neither.
func (c *Cluster) reserveOne() {
	m := c.machines[len(c.machines)-1]
	for _, change := range []string{bar, taint(corev1.TaintEffectNoSchedule), unbar, untaint} {
		if c.violated() {
			return
		}
		c.patchNode(m, change)
		time.Sleep(500 * time.Millisecond) // for a Pod to come that should not
		c.converges("the DaemonSet honours "+change, func() string { return daemonsSettled(c.stores.best()) })
	}
}

// keptApart: no two Pods of the ReplicaSet are on one node, but for those that are stopping.
func keptApart(c *Cluster) {
	store := c.stores.best()
	if store == nil {
		return
	}
	on := map[string]string{}
	for _, p := range decoded[corev1.Pod](store, object.KindPod) {
		if p.Labels["app"] != apart || p.Spec.NodeName == "" || p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodFailed {
			continue
		}
		if other := on[p.Spec.NodeName]; other != "" {
			c.fail("%s and %s are both on %s", other, p.Name, p.Spec.NodeName)
		}
		on[p.Spec.NodeName] = p.Name
	}
}

// daemonsSettled says "" once the DaemonSet has one Pod on each node that it may use, and no other.
func daemonsSettled(store *state.Store) string {
	if len(store.List(object.KindDaemonSet, "", "")) == 0 {
		return ""
	}
	var have, want []string
	for _, p := range decoded[corev1.Pod](store, object.KindPod) {
		if p.Labels["app"] == everywhere {
			have = append(have, p.Spec.NodeName)
		}
	}
	for _, n := range decoded[corev1.Node](store, object.KindNode) {
		if n.Labels[barred] == "" && len(n.Spec.Taints) == 0 {
			want = append(want, n.Name)
		}
	}
	slices.Sort(have)
	if slices.Sort(want); !slices.Equal(have, want) {
		return fmt.Sprintf("the daemonset has Pods on %q, want %q", have, want)
	}
	return ""
}

// apartSettled says "" once the ReplicaSet runs as many Pods as it asks for, or as there are nodes.
func (c *Cluster) apartSettled(store *state.Store, have map[string]int) string {
	for _, s := range decoded[appsv1.ReplicaSet](store, object.KindReplicaSet) {
		if want := min(int(*s.Spec.Replicas), len(c.machines)); s.Name == apart && have[apart] != want {
			return fmt.Sprintf("replicaset %s has %d of %d", apart, have[apart], want)
		}
	}
	return ""
}
