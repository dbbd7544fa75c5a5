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

// Two Deployments for which there is too little room, by a resource that nothing else asks for.
const (
	crowded      = "crowded" // fills the cluster, and is of no importance
	crowdedLeast = 2         // that its budget keeps
	urgent       = "urgent"  // takes its room, as many as people scale it to
	urgentMost   = 5
	perMachine   = 2 // Pods of both that fit on a machine

	// nominatedFor is how long room may be kept for a Pod: others end, and a leader may change.
	nominatedFor = time.Minute
)

// crowdManifests asks for as many of no importance as the machines take.
func crowdManifests(machines int) []byte {
	half := func(manifest []byte, class string) string {
		return strings.NewReplacer("memory: 8Mi", "memory: 8Mi, ephemeral-storage: 40Gi", "      containers:\n", class+"      containers:\n").Replace(string(manifest))
	}
	return []byte(strings.Join([]string{
		"apiVersion: scheduling.k8s.io/v1\nkind: PriorityClass\nmetadata: {name: " + urgent + "}\nvalue: 1000",
		half(deployment(crowded, perMachine*machines, 1), ""),
		half(deployment(urgent, 0, 1), "      priorityClassName: "+urgent+"\n"),
		fmt.Sprintf("apiVersion: policy/v1\nkind: PodDisruptionBudget\nmetadata: {name: %[1]s}\nspec: {minAvailable: %[2]d, selector: {matchLabels: {app: %[1]s}}}", crowded, crowdedLeast),
	}, "\n---\n"))
}

// push scales what is urgent, so that it takes the room of others and gives it back.
func (u *users) push(ctx context.Context, random *rand.Rand, number int) {
	for ctx.Err() == nil {
		choice, replicas := random.IntN(12), random.IntN(urgentMost+1)
		u.with(ctx, random, number, func(ctx context.Context, p *person) {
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

// roomIsTaken returns a check that no Pod waits for long for room that was made for it.
func roomIsTaken() check {
	since := map[string]time.Time{} // by uid
	return func(c *Cluster) {
		store, waits := c.stores.best(), map[string]time.Time{}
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
			if time.Since(first) > nominatedFor {
				c.miss("room is kept for %s on %s since %s, and it does not run", p.Name, p.Status.NominatedNodeName, time.Since(first))
				continue
			}
			waits[row.UID+p.Status.NominatedNodeName] = first
		}
		since = waits
	}
}

// crowdSettled says "" once the urgent have as much room as the budget of the others leaves them, and
// those the rest. The urgent may have more: they are first to the room of Pods that went with a lost
// node, which no budget keeps.
func (c *Cluster) crowdSettled(deployments []*appsv1.Deployment, have map[string]int) string {
	i := slices.IndexFunc(deployments, func(d *appsv1.Deployment) bool { return d.Name == urgent })
	if i < 0 {
		return ""
	}
	room := perMachine * len(c.machines)
	most := min(int(*deployments[i].Spec.Replicas), room)
	least := min(most, room-crowdedLeast)
	if have[urgent] < least || have[urgent] > most || have[crowded] != room-have[urgent] {
		return fmt.Sprintf("%d urgent Pods run and %d others, want %d to %d, and %d in all", have[urgent], have[crowded], least, most, room)
	}
	return ""
}
