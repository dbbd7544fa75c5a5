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

// Workloads with placement constraints.
const (
	apart  = "apart"  // a ReplicaSet with required anti-affinity
	barred = "barred" // a node label that the DaemonSet avoids

	avoidBarredNodes = "      affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: " +
		barred + ", operator: DoesNotExist}]}]}}}\n"

	// Merge patches for nodes.
	bar     = `{"metadata":{"labels":{"` + barred + `":"true"}}}`
	unbar   = `{"metadata":{"labels":{"` + barred + `":null}}}`
	untaint = `{"spec":{"taints":null}}`
)

func taint(effect corev1.TaintEffect) string {
	return fmt.Sprintf(`{"spec":{"taints":[{"key":"reserved","effect":%q}]}}`, effect)
}

// spreadOver returns a line for podTemplate that spreads the Pods evenly across nodes.
func spreadOver(app string) string {
	return "      topologySpreadConstraints: [{maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: " + app + "}}}]\n"
}

func apartManifest() string {
	const selector = "{matchLabels: {app: " + apart + "}}"
	return "apiVersion: apps/v1\nkind: ReplicaSet\nmetadata: {name: " + apart + "}\nspec:\n  replicas: 2\n  selector: " + selector + podTemplate(apart, "serve", 1) +
		"      affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: " + selector + "}]}}\n"
}

func patch(ctx context.Context, p *apiClient, kind, name, change string) error {
	return errOf(p.Patch(ctx, &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: kind, Name: name}, MergePatch: []byte(change)}))
}

// changePlacement labels nodes, scales the ReplicaSet and deletes its Pods. Once the trials have
// finished, it also taints one node at a time. The trials need every node to be schedulable.
func (u *users) changePlacement(ctx context.Context, random *rand.Rand, number int) {
	change := func(kind, name, change string) (done bool) {
		u.call(ctx, random, number, func(ctx context.Context, p *apiClient) {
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
			u.call(ctx, random, number, func(ctx context.Context, p *apiClient) {
				u.cluster.trace.add("user", "%d deleted a ReplicaSet Pod: %v", number, u.deleteRandomPod(ctx, p, random, apart))
			})
		case u.cluster.trialsDone.Load():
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

// patchNode applies a merge patch to a node if it has joined.
func (c *Cluster) patchNode(m *Machine, change string) {
	c.eventually(time.Minute, m.Name+" is patched with "+change, func() string {
		p := c.newClient(0, c.machines[0])
		defer p.close()
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		if err := patch(ctx, p, "node", m.Name, change); connect.CodeOf(err) != connect.CodeNotFound {
			return errorText(err)
		}
		return ""
	})
}

// excludeNode checks that the DaemonSet's Pod is removed from a labeled node, is not recreated
// while the node is tainted, and returns once the label and the taint are removed.
func (c *Cluster) excludeNode() {
	m := c.machines[len(c.machines)-1]
	for _, change := range []string{bar, taint(corev1.TaintEffectNoSchedule), unbar, untaint} {
		if c.violated() {
			return
		}
		c.patchNode(m, change)
		time.Sleep(500 * time.Millisecond) // give an unwanted Pod time to appear
		c.converges("the DaemonSet honors "+change, func() string { return daemonsSettled(c.stores.latest()) })
	}
}

// antiAffinityHolds checks that no two Pods of the ReplicaSet share a node, ignoring terminating
// Pods.
func antiAffinityHolds(c *Cluster) {
	store := c.stores.latest()
	if store == nil {
		return
	}
	podByNode := map[string]string{}
	for _, p := range decoded[corev1.Pod](store, object.KindPod) {
		if p.Labels["app"] != apart || p.Spec.NodeName == "" || p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodFailed {
			continue
		}
		if other := podByNode[p.Spec.NodeName]; other != "" {
			c.fail("%s and %s are both on %s", other, p.Name, p.Spec.NodeName)
		}
		podByNode[p.Spec.NodeName] = p.Name
	}
}

// daemonsSettled returns "" once the DaemonSet has exactly one Pod on each eligible node and none
// elsewhere.
func daemonsSettled(store *state.Store) string {
	if len(store.List(object.KindDaemonSet, "", "")) == 0 {
		return ""
	}
	var got, want []string
	for _, p := range decoded[corev1.Pod](store, object.KindPod) {
		if p.Labels["app"] == daemonSetName {
			got = append(got, p.Spec.NodeName)
		}
	}
	for _, n := range decoded[corev1.Node](store, object.KindNode) {
		if n.Labels[barred] == "" && len(n.Spec.Taints) == 0 {
			want = append(want, n.Name)
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		return fmt.Sprintf("the DaemonSet has Pods on %q, want %q", got, want)
	}
	return ""
}

// apartSettled returns "" once the ReplicaSet runs its desired number of Pods, limited by the
// number of nodes.
func (c *Cluster) apartSettled(store *state.Store, counts map[string]int) string {
	for _, s := range decoded[appsv1.ReplicaSet](store, object.KindReplicaSet) {
		if want := min(int(*s.Spec.Replicas), len(c.machines)); s.Name == apart && counts[apart] != want {
			return fmt.Sprintf("ReplicaSet %s has %d of %d Pods", apart, counts[apart], want)
		}
	}
	return ""
}
