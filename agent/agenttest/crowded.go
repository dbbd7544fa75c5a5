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
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Two Deployments compete for a resource that no other workload requests. They do not both fit.
const (
	crowded             = "crowded" // low priority; fills the cluster
	crowdedMinAvailable = 2         // minAvailable of its PodDisruptionBudget
	urgent              = "urgent"  // high priority; preempts crowded when scaled up
	urgentMaxReplicas   = 5
	perMachine          = 2 // number of Pods of either Deployment that fit on a node

	// nominationTimeout is how long a Pod may stay nominated. It allows for the victims to exit and
	// for a leader change.
	nominationTimeout = time.Minute
)

// crowdManifests returns both Deployments, with enough low-priority replicas to fill all nodes.
func crowdManifests(machines int) []byte {
	withStorage := func(manifest []byte, class string) string {
		return strings.NewReplacer("memory: 8Mi", "memory: 8Mi, ephemeral-storage: 40Gi", "      containers:\n", class+"      containers:\n").Replace(string(manifest))
	}
	return []byte(strings.Join([]string{
		"apiVersion: scheduling.k8s.io/v1\nkind: PriorityClass\nmetadata: {name: " + urgent + "}\nvalue: 1000",
		withStorage(deployment(crowded, perMachine*machines, 1), ""),
		withStorage(deployment(urgent, 0, 1), "      priorityClassName: "+urgent+"\n"),
		fmt.Sprintf("apiVersion: policy/v1\nkind: PodDisruptionBudget\nmetadata: {name: %[1]s}\nspec: {minAvailable: %[2]d, selector: {matchLabels: {app: %[1]s}}}", crowded, crowdedMinAvailable),
	}, "\n---\n"))
}

// scaleUrgent scales the high-priority Deployment up and down to cause preemption.
func (u *users) scaleUrgent(ctx context.Context, random *rand.Rand, number int) {
	for ctx.Err() == nil {
		choice, replicas := random.IntN(12), random.IntN(urgentMaxReplicas+1)
		u.call(ctx, random, number, func(ctx context.Context, p *apiClient) {
			if choice > 0 {
				return
			}
			_, err := p.Patch(ctx, &skeinv1.PatchRequest{
				Object: &skeinv1.ObjectRef{Kind: "deployment", Name: urgent}, MergePatch: fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, replicas),
			})
			u.cluster.trace.add("user", "%d scaled %s to %d: %v", number, urgent, replicas, err)
		})
	}
}

// nominatedPodsAreBound returns a check that a Pod with a nominated node is bound within
// nominationTimeout. Time without a leader does not count, because only a leader binds Pods.
func nominatedPodsAreBound() check {
	since := map[string]time.Time{} // by UID
	var checked time.Time
	return func(c *Cluster) {
		if c.leader() == nil {
			for key, first := range since {
				since[key] = first.Add(time.Since(checked))
			}
		}
		checked = time.Now()

		store := c.stores.latest()
		waiting := map[string]time.Time{}
		if store == nil {
			return
		}
		for _, row := range store.List(object.KindPod, "", object.LabelIndex("app", urgent)) {
			p, err := read[corev1.Pod](row)
			if err != nil || p.Status.NominatedNodeName == "" || p.Spec.NodeName != "" {
				continue
			}
			first, known := since[row.UID+p.Status.NominatedNodeName]
			if !known {
				first = time.Now()
			}
			if time.Since(first) > nominationTimeout {
				c.failDeadline("%s was nominated for node %s %s ago and is still not bound", p.Name, p.Status.NominatedNodeName, time.Since(first))
				continue
			}
			waiting[row.UID+p.Status.NominatedNodeName] = first
		}
		since = waiting
	}
}

// crowdSettled returns "" once the high-priority Pods have all the capacity that the disruption
// budget allows and the low-priority Pods have the rest. The high-priority Pods may have more
// capacity than that, because the budget does not protect Pods that were lost with their node.
func (c *Cluster) crowdSettled(deployments []*appsv1.Deployment, counts map[string]int) string {
	i := slices.IndexFunc(deployments, func(d *appsv1.Deployment) bool { return d.Name == urgent })
	if i < 0 {
		return ""
	}
	capacity := perMachine * len(c.machines)
	upper := min(int(*deployments[i].Spec.Replicas), capacity)
	lower := min(upper, capacity-crowdedMinAvailable)
	if counts[urgent] < lower || counts[urgent] > upper || counts[crowded] != capacity-counts[urgent] {
		return fmt.Sprintf("got %d high-priority and %d low-priority Pods, want %d to %d high-priority and %d in total", counts[urgent], counts[crowded], lower, upper, capacity)
	}
	return ""
}
