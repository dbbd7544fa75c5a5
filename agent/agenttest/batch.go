package agenttest

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Work that ends, work on every node, and a namespace with a quota.
const (
	everywhere = "everywhere" // a DaemonSet
	shards     = "shards"     // the Jobs of indexes, with a number behind
	limited    = "limited"    // a namespace, and the Deployment in it
	limit      = 3            // the Pods that its quota allows
	finishing  = "finish"     // what a container is told whose program ends well after a while
)

// podTemplate is one of Pods that run program:v%d with a command, below what asks for them.
func podTemplate(app, command string, version int) string {
	return fmt.Sprintf(`
  template:
    metadata: {labels: {app: %s}}
    spec:
      terminationGracePeriodSeconds: 2
      restartPolicy: %s
      containers: [{name: main, image: "program:v%d", command: [%s], resources: {requests: {cpu: 10m, memory: 8Mi}}}]
`, app, map[bool]string{true: "Never", false: "Always"}[command == finishing], version, command)
}

func everywhereManifest(version int) []byte {
	return []byte("apiVersion: apps/v1\nkind: DaemonSet\nmetadata: {name: " + everywhere + "}\nspec:\n  selector: {matchLabels: {app: " + everywhere + "}}" +
		podTemplate(everywhere, "serve", version) + notWhereBarred)
}

func shardsManifest(number, failing int) []byte {
	command := finishing
	if failing == 0 {
		command = crashing
	}
	manifest := fmt.Sprintf("apiVersion: batch/v1\nkind: Job\nmetadata: {name: %s-%d}\nspec:\n  completions: 4\n  parallelism: 2\n  completionMode: Indexed\n"+
		"  backoffLimit: 2\n  ttlSecondsAfterFinished: 15", shards, number) + podTemplate(shards, command, 1) + spreadOver(shards)
	return []byte(strings.ReplaceAll(manifest, "restartPolicy: Always", "restartPolicy: Never"))
}

func batchManifests() []byte {
	quota := fmt.Sprintf("apiVersion: v1\nkind: Namespace\nmetadata: {name: %[1]s}\n---\napiVersion: v1\nkind: ResourceQuota\nmetadata: {name: pods, namespace: %[1]s}\nspec: {hard: {pods: %[2]d}}", limited, limit)
	inIt := strings.Replace(string(deployment(limited, limit, 1)), "metadata:\n", "metadata:\n  namespace: "+limited+"\n", 1)
	return []byte(strings.Join([]string{string(everywhereManifest(1)), cronManifests(), apartManifest(), quota, inIt}, "\n---\n"))
}

// runBatches rolls out the DaemonSet, begins and deletes Jobs, and scales what has a quota.
func (u *users) runBatches(ctx context.Context, random *rand.Rand, number int) {
	for n := 0; ctx.Err() == nil; n++ {
		choice, version, failing := random.IntN(24), 1+random.IntN(3), random.IntN(4)
		u.with(ctx, random, number, func(ctx context.Context, p *person) {
			var err error
			var what string
			switch choice {
			case 0:
				what = fmt.Sprintf("applied v%d of the daemonset", version)
				_, err = p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: everywhereManifest(version)})
			case 1, 2:
				what = fmt.Sprintf("began job %d, failing: %t", n, failing == 0)
				_, err = p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: shardsManifest(n, failing)})
			case 3:
				what = "deleted a pod of a job"
				err = u.deleteOne(ctx, p, random, shards)
			case 4:
				what = "deleted a pod of the daemonset"
				err = u.deleteOne(ctx, p, random, everywhere)
			case 5, 6:
				what = fmt.Sprintf("scaled what has a quota to %d", 2*version)
				_, err = p.Patch(ctx, &skeinv1.PatchRequest{
					Object: &skeinv1.ObjectRef{Kind: "deployment", Name: limited, Namespace: limited}, MergePatch: fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, 2*version),
				})
			default:
				return
			}
			u.cluster.trace.add("user", "%d %s: %v", number, what, err)
		})
	}
}

// oneOfEach: of a node, of an index of a Job, and of a time of a CronJob one Pod acts at a time.
func oneOfEach(c *Cluster) {
	acts := map[string]string{}
	for _, m := range c.machines {
		for _, s := range m.running() {
			spec, _ := m.driver.Spec(s.ID)
			name := spec.Sandbox.Name
			kind, _, _ := strings.Cut(name, "-")
			if !slices.Contains([]string{everywhere, shards, minutely, nightly}, kind) || m.driver.Frozen(s.ID.Pod) {
				continue
			}
			key := name[:strings.LastIndexByte(name, '-')]
			if kind == everywhere {
				key = everywhere + " on " + m.Name
			}
			if other := acts[key]; other != "" && other != name {
				c.fail("%s and %s act at the same time, the latter on %s", other, name, m.Name)
			}
			acts[key] = name
		}
	}
}

// withinQuota returns a check that no Pod gets a node beyond the quota of its namespace, unless another
// is to leave its node: what takes the place of that comes first, and stays if it need not leave after all.
func withinQuota() check {
	most := limit
	var left time.Time // when a node was last to be left
	return func(c *Cluster) {
		store := c.stores.best()
		if store == nil {
			return
		}
		for _, n := range decoded[corev1.Node](store, object.KindNode) {
			if n.Spec.Unschedulable || len(n.Spec.Taints) > 0 || core.NodeCondition(n, corev1.NodeReady).Status != corev1.ConditionTrue {
				left = time.Now()
			}
		}
		var pods []string
		for _, p := range decoded[corev1.Pod](store, object.KindPod) {
			if p.Namespace == limited && p.Spec.NodeName != "" && p.DeletionTimestamp == nil {
				pods = append(pods, p.Name+" on "+p.Spec.NodeName)
			}
		}
		if time.Since(left) > 2*time.Second && len(pods) > most {
			c.fail("there are more Pods in a namespace than the %d that its quota allows: %s", most, strings.Join(pods, ", "))
		}
		most = max(limit, len(pods))
	}
}

// batchSettled says "" once Pods are on the nodes that they may use, and all Jobs have ended or get on.
func (c *Cluster) batchSettled(store *state.Store, have map[string]int) string {
	if why := cmp.Or(daemonsSettled(store), c.apartSettled(store, have)); why != "" {
		return why
	}
	for _, j := range decoded[batchv1.Job](store, object.KindJob) {
		if strings.HasPrefix(j.Name, shards) && batch.Ended(j).Type == "" {
			return fmt.Sprintf("job %s has not ended: %+v", j.Name, j.Status)
		}
	}
	return ""
}

// idle tells whether a Pod is kept though it runs no more, or waits for its quota, for room or for a node of its own.
func idle(p *corev1.Pod) bool {
	return slices.Contains([]string{limited, crowded, urgent, apart}, p.Labels["app"]) && p.Spec.NodeName == "" || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed && p.Labels[batchv1.JobNameLabel] != ""
}
