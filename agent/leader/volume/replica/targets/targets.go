// Package targets decides whether a node could take a consistency group: whether it has room for the
// data, and whether the scheduler would place the Pods there. It changes no volume.
package targets

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/scheduling"
)

// A Selector rates nodes in one pass.
type Selector struct {
	View   *view.View
	Memory *Memory

	// Replacement returns the Pod that would be scheduled in place of a running one.
	Replacement func(*cache.Pod) scheduling.Pod
}

// A Memory caches suitabilities from pass to pass. All entries expire together. Expire must be
// called before its first use.
type Memory struct {
	suitabilities map[suitabilityKey]Suitability
	since         time.Time
}

// Expire empties the cache if it is too old or a node has changed.
func (m *Memory) Expire(nodesChanged bool) {
	if nodesChanged || time.Since(m.since) > suitabilityTTL {
		m.suitabilities = map[suitabilityKey]Suitability{}
		m.since = time.Now()
	}
}

// Siblings counts, for each node, the Pods outside g that belong to the same workloads as g's Pods.
// Placement uses the counts so that the loss of one node does not stop several Pods of a workload.
func (s *Selector) Siblings(g *model.Group) map[string]int {
	s.View.Cache.Lock()
	defer s.View.Cache.Unlock()

	counts := map[string]int{}
	for _, pod := range g.Pods {
		for _, other := range s.View.Cache.ByOwner[pod.Owner] {
			if other.Holds() && !slices.Contains(g.Pods, other) {
				counts[other.Node]++
			}
		}
	}
	return counts
}

// MoveTarget returns the best node to move a group to. The node must be able to run the group's
// Pods. MoveTarget prefers a node with room for the snapshots, then one with few other Pods of the same
// workloads, and then one that already has many of the replicas, so that little data is left to send.
// If there is no such node, refusal explains why.
func (s *Selector) MoveTarget(g *model.Group) (best, refusal string) {
	siblings := s.Siblings(g)
	bestComplete := 0
	for _, name := range s.View.NodeNames() {
		if name == g.Owner() || !s.View.Nodes[name].Available() {
			continue
		}
		complete, failing := replicasOn(g, name)
		if failing {
			continue
		}

		better := best == "" || cmp.Or(
			model.CompareBool(s.FitsSnapshots(g, s.View.Nodes[name]), s.FitsSnapshots(g, s.View.Nodes[best])),
			cmp.Compare(siblings[best], siblings[name]),
			cmp.Compare(complete, bestComplete),
		) > 0
		if !better {
			continue
		}

		if why := s.MoveRefusal(g, name); why != "" {
			refusal = why
			continue
		}
		best = name
		bestComplete = complete
	}

	if best == "" && refusal == "" {
		refusal = "all other nodes are down, unschedulable or failing to replicate"
	}
	return best, refusal
}

// replicasOn returns how many of a group's replicas on a node are complete, and whether any has a
// problem.
func replicasOn(g *model.Group, node string) (complete int, failing bool) {
	for _, v := range g.Volumes {
		for _, replica := range v.Replicas {
			if replica.Node != node {
				continue
			}
			if model.IsComplete(replica) {
				complete++
			}
			if replica.Problem != "" {
				failing = true
			}
		}
	}
	return complete, failing
}

// MoveRefusal returns why a node cannot currently run the Pods of a group, or "" if it can.
func (s *Selector) MoveRefusal(g *model.Group, node string) string {
	if refusal := s.moveRoomRefusal(g, node); refusal != "" {
		return refusal
	}
	return s.schedulerRefusal(g, node, "", func(*scheduling.Shape) {})
}

// FailoverRefusal is like MoveRefusal, for a node whose replica takes over. Such a node gets the
// Pods even if it is flapping.
func (s *Selector) FailoverRefusal(g *model.Group, node string) string {
	return s.schedulerRefusal(g, node, "", anchor)
}

// RefusalDespiteConditions is like FailoverRefusal, but supposes that the node's conditions have cleared.
func (s *Selector) RefusalDespiteConditions(g *model.Group, node string) string {
	return s.schedulerRefusal(g, node, "", anchorDespiteConditions)
}

func anchor(shape *scheduling.Shape) { shape.Anchored = true }

// anchorDespiteConditions is like anchor, but also tolerates the conditions that a node reports.
func anchorDespiteConditions(shape *scheduling.Shape) {
	anchor(shape)

	var rules scheduling.Rules
	if shape.Rules != nil {
		rules = *shape.Rules
	}
	rules.Tolerations = slices.Clone(rules.Tolerations)
	for _, key := range []string{corev1.TaintNodeDiskPressure, corev1.TaintNodeMemoryPressure, corev1.TaintNodePIDPressure} {
		rules.Tolerations = append(rules.Tolerations, scheduling.Toleration{Key: key, Op: scheduling.Exists, Seconds: -1})
	}
	shape.Rules = scheduling.NewRules(rules)
}

// anchorWithoutRequests is like anchor, but also drops the resources that other Pods could free.
func anchorWithoutRequests(shape *scheduling.Shape) {
	anchor(shape)
	shape.CPU = 0
	shape.Memory = 0
	shape.Disk = 0
	shape.Ports = nil
	shape.Takes = nil
	shape.Extended = scheduling.Offered(shape.Extended)
}

// schedulerRefusal returns why the scheduler would not place the Pods of a group on a node, or ""
// if it would. It supposes that the node down has failed, unless down is empty. relax is applied to
// the Pods' requirements first.
func (s *Selector) schedulerRefusal(g *model.Group, node, down string, relax func(*scheduling.Shape)) string {
	s.View.Cache.Lock()
	defer s.View.Cache.Unlock()

	var (
		currentKeys  []string
		replacements []scheduling.Pod
	)
	for _, pod := range g.Pods {
		// An exclusive Pod on a lost node stands in for its replacement, which is created only after
		// the lease has expired.
		awaitsLease := pod.Exclusive && !s.View.Cache.MayRun(pod)
		if pod.Finished() || pod.Deleting && !awaitsLease {
			continue
		}

		shape := *s.Replacement(pod).Shape
		shape.Claims = nil
		shape.Pin = node
		relax(&shape)

		key := pod.Placed().Key
		currentKeys = append(currentKeys, key)
		replacements = append(replacements, scheduling.Pod{
			Key:    key + "/moved",
			Shape:  &shape,
			Labels: pod.Neighbor,
		})
	}

	var choices []scheduling.Choice
	view := s.View.Cache.View
	view.SupposeDown(down, func() {
		view.Without(currentKeys, func() { choices = scheduling.Choose(view, replacements) })
	})

	for _, choice := range choices {
		if choice.Refused != nil {
			return choice.Refused.String()
		}
	}
	return ""
}

// A Suitability rates whether the Pods of a group could run on a node. Higher is better.
type Suitability int

const (
	Excluded Suitability = iota // a selector, affinity or taint excludes the node
	Crowded                     // the Pods would fit only if other Pods were removed
	Suitable
)

// suitabilityTTL is how long a computed suitability is cached. Every pass needs one for every
// group, and computing it locks the leader's cache.
const suitabilityTTL = 30 * time.Second

// A suitabilityKey identifies a group by its first Pod.
type suitabilityKey struct{ pod, node string }

// Suitability rates a node for the Pods of a group after the loss of its owner. A node that is down,
// cordoned or flapping counts as suitable, because those states do not depend on the Pods'
// requirements.
func (s *Selector) Suitability(g *model.Group, node string) Suitability {
	if len(g.Pods) == 0 || !s.View.Nodes[node].Available() {
		return Suitable
	}

	key := suitabilityKey{pod: g.Pods[0].Placed().Key, node: node}
	if rating, cached := s.Memory.suitabilities[key]; cached {
		return rating
	}

	// An owner that is up would be the emptiest domain of a topology spread constraint, and would
	// rule out every other node.
	down := g.Owner()
	if g.Missing() != nil {
		down = "" // only the data is lost
	}

	rating := Excluded
	switch {
	case s.schedulerRefusal(g, node, down, anchor) == "":
		rating = Suitable
	case s.schedulerRefusal(g, node, down, anchorWithoutRequests) == "":
		rating = Crowded
	}
	s.Memory.suitabilities[key] = rating
	return rating
}
