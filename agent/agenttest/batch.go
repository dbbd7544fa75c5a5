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

// Names and parameters of the Job, DaemonSet and quota workloads.
const (
	daemonSetName = "everywhere" // name of the DaemonSet
	shards        = "shards"     // name prefix of the Indexed Jobs
	limited       = "limited"    // name of the namespace with a quota, and of its Deployment
	podQuota      = 3            // number of Pods that the quota allows
	finishCommand = "finish"     // command that exits successfully after a short delay
)

// podTemplate returns the YAML of a Pod template that runs command in the given image version. The
// YAML is indented for use in a workload's spec.
func podTemplate(app, command string, version int) string {
	return fmt.Sprintf(`
  template:
    metadata: {labels: {app: %s}}
    spec:
      terminationGracePeriodSeconds: 2
      restartPolicy: %s
      containers: [{name: main, image: "program:v%d", command: [%s], resources: {requests: {cpu: 10m, memory: 8Mi}}}]
`, app, map[bool]string{true: "Never", false: "Always"}[command == finishCommand], version, command)
}

func daemonSetManifest(version int) []byte {
	return []byte("apiVersion: apps/v1\nkind: DaemonSet\nmetadata: {name: " + daemonSetName + "}\nspec:\n  selector: {matchLabels: {app: " + daemonSetName + "}}" +
		podTemplate(daemonSetName, "serve", version) + avoidBarredNodes)
}

func shardsManifest(number, failing int) []byte {
	command := finishCommand
	if failing == 0 {
		command = crashCommand
	}
	manifest := fmt.Sprintf("apiVersion: batch/v1\nkind: Job\nmetadata: {name: %s-%d}\nspec:\n  completions: 4\n  parallelism: 2\n  completionMode: Indexed\n"+
		"  backoffLimit: 2\n  ttlSecondsAfterFinished: 15", shards, number) + podTemplate(shards, command, 1) + spreadOver(shards)
	return []byte(strings.ReplaceAll(manifest, "restartPolicy: Always", "restartPolicy: Never"))
}

func batchManifests() []byte {
	quota := fmt.Sprintf("apiVersion: v1\nkind: Namespace\nmetadata: {name: %[1]s}\n---\napiVersion: v1\nkind: ResourceQuota\nmetadata: {name: pods, namespace: %[1]s}\nspec: {hard: {pods: %[2]d}}", limited, podQuota)
	namespaced := strings.Replace(string(deployment(limited, podQuota, 1)), "metadata:\n", "metadata:\n  namespace: "+limited+"\n", 1)
	return []byte(strings.Join([]string{string(daemonSetManifest(1)), cronManifests(), apartManifest(), quota, namespaced}, "\n---\n"))
}

// runBatches rolls out the DaemonSet, starts Jobs, deletes Pods of both, and scales the Deployment
// that has a quota.
func (u *users) runBatches(ctx context.Context, random *rand.Rand, number int) {
	for n := 0; ctx.Err() == nil; n++ {
		choice := random.IntN(24)
		version := 1 + random.IntN(3)
		failing := random.IntN(4)
		u.call(ctx, random, number, func(ctx context.Context, p *apiClient) {
			var err error
			var action string
			switch choice {
			case 0:
				action = fmt.Sprintf("applied v%d of the DaemonSet", version)
				_, err = p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: daemonSetManifest(version)})
			case 1, 2:
				action = fmt.Sprintf("started Job %d, failing: %t", n, failing == 0)
				_, err = p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: shardsManifest(n, failing)})
			case 3:
				action = "deleted a Job Pod"
				err = u.deleteRandomPod(ctx, p, random, shards)
			case 4:
				action = "deleted a DaemonSet Pod"
				err = u.deleteRandomPod(ctx, p, random, daemonSetName)
			case 5, 6:
				action = fmt.Sprintf("scaled the Deployment with a quota to %d", 2*version)
				_, err = p.Patch(ctx, &skeinv1.PatchRequest{
					Object: &skeinv1.ObjectRef{Kind: "deployment", Name: limited, Namespace: limited}, MergePatch: fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, 2*version),
				})
			default:
				return
			}
			u.cluster.trace.add("user", "%d %s: %v", number, action, err)
		})
	}
}

// oneActivePodPerSlot checks that at most one Pod is active per DaemonSet node, Job index and
// CronJob run.
func oneActivePodPerSlot(c *Cluster) {
	active := map[string]string{}
	for _, m := range c.machines {
		for _, s := range m.running() {
			spec, _ := m.driver.Spec(s.ID)
			name := spec.Sandbox.Name
			kind, _, _ := strings.Cut(name, "-")
			if !slices.Contains([]string{daemonSetName, shards, minutely, nightly}, kind) || m.driver.Frozen(s.ID.Pod) {
				continue
			}
			key := name[:strings.LastIndexByte(name, '-')]
			if kind == daemonSetName {
				key = daemonSetName + " on " + m.Name
			}
			if other := active[key]; other != "" && other != name {
				c.fail("%s and %s are active at the same time, the latter on %s", other, name, m.Name)
			}
			active[key] = name
		}
	}
}

// withinQuota returns a check that no Pod is scheduled in excess of its namespace's quota.
// Evictions are an exception: the replacement is scheduled first. podsSettled checks that no
// extra Pod remains.
func withinQuota() check {
	allowed := podQuota
	var lastEviction time.Time // last time a node was cordoned, tainted or not ready
	return func(c *Cluster) {
		store := c.stores.latest()
		if store == nil {
			return
		}
		for _, n := range decoded[corev1.Node](store, object.KindNode) {
			if n.Spec.Unschedulable || len(n.Spec.Taints) > 0 || core.NodeCondition(n, corev1.NodeReady).Status != corev1.ConditionTrue {
				lastEviction = time.Now()
			}
		}
		var pods []string
		for _, p := range decoded[corev1.Pod](store, object.KindPod) {
			if p.Namespace == limited && p.Spec.NodeName != "" && p.DeletionTimestamp == nil {
				pods = append(pods, p.Name+" on "+p.Spec.NodeName)
			}
		}
		if time.Since(lastEviction) > 2*time.Second && len(pods) > allowed {
			c.fail("the namespace has more Pods than its quota of %d: %s", allowed, strings.Join(pods, ", "))
		}
		allowed = max(podQuota, len(pods))
	}
}

// batchSettled returns "" once the DaemonSet and ReplicaSet Pods are on their eligible nodes and
// all Indexed Jobs have finished.
func (c *Cluster) batchSettled(store *state.Store, counts map[string]int) string {
	if why := cmp.Or(daemonsSettled(store), c.apartSettled(store, counts)); why != "" {
		return why
	}
	for _, j := range decoded[batchv1.Job](store, object.KindJob) {
		if strings.HasPrefix(j.Name, shards) && batch.FinishedCondition(j).Type == "" {
			return fmt.Sprintf("Job %s has not finished: %+v", j.Name, j.Status)
		}
	}
	return ""
}

// isIdle reports whether a Pod is not expected to run: it has finished, or is waiting for quota,
// capacity or a node that satisfies its anti-affinity.
func isIdle(p *corev1.Pod) bool {
	return slices.Contains([]string{limited, crowded, urgent, apart}, p.Labels["app"]) && p.Spec.NodeName == "" || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed && p.Labels[batchv1.JobNameLabel] != ""
}
