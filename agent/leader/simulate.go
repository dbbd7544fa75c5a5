package leader

import (
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/agent/scheduling/ledger"
	"github.com/skein-dev/skein/consensus"
)

// Simulate returns where the scheduler would place Pods that do not exist. No group may be empty.
// The Pods of groups[i] share volumes[i] and therefore a node. The volumes, priorities and quotas
// that the Pod specs refer to are ignored, because those may not exist yet either.
func (l *Leader) Simulate(groups [][]*corev1.Pod, volumes []scheduling.Claim) ([]scheduling.Choice, error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	r.Cache.Lock()
	defer r.Cache.Unlock()
	view := r.Cache.View
	pods := make([]scheduling.Pod, len(groups))
	for i, group := range groups {
		key := "(simulated)/" + strconv.Itoa(i) // no real key has parentheses
		first := group[0]
		volume := volumes[i]
		shape := simulatedShape(first)
		for _, other := range group[1:] {
			s := simulatedShape(other)
			shape.CPU += s.CPU
			shape.Memory += s.Memory
			open := map[string]bool{}
			reach := volume.Reach
			for name, node := range r.Cache.Nodes {
				open[name] = view.Accepts(name, s) && (reach == nil || reach.From(name, node.Place.Labels))
			}
			volume.Reach = &scheduling.Reach{
				Text: "the labels and taints that " + other.Name + " needs",
				From: func(node string, _ map[string]string) bool { return open[node] },
			}
		}
		shape.Claims = []string{key}
		view.PutClaim(key, volume)
		defer view.RemoveClaim(key)
		if volume.Node != "" {
			view.Disks.Put(key, ledger.Share{Node: volume.Node, Kind: ledger.Directory, Bytes: volume.Size})
			defer view.Disks.Put(key)
		}
		pods[i] = scheduling.Pod{Key: key, Shape: shape, Labels: &scheduling.Labels{Namespace: first.Namespace, Set: first.Labels}}
		if len(first.OwnerReferences) > 0 {
			pods[i].Owner = string(first.OwnerReferences[0].UID)
		}
	}
	return scheduling.Choose(view, pods), nil
}

// NodesFor returns the sorted ready nodes whose labels and taints suit a Pod. It returns none unless
// this node is the leader.
func (l *Leader) NodesFor(spec *corev1.PodSpec) (nodes []string) {
	r := l.active()
	if r == nil {
		return nil
	}
	shape := cache.ShapeOf(spec)

	r.Cache.Lock()
	defer r.Cache.Unlock()
	for name, node := range r.Cache.Nodes {
		if node.Place.Ready && r.Cache.View.Accepts(name, shape) {
			nodes = append(nodes, name)
		}
	}
	slices.Sort(nodes)
	return nodes
}

func simulatedShape(pod *corev1.Pod) *scheduling.Shape {
	shape := cache.ShapeOf(&pod.Spec)
	shape.Class = ""
	shape.Priority = nil
	shape.Takes = nil
	return shape
}
