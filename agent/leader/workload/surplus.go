package workload

import (
	"cmp"
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
)

// Surplus picks n Pods to delete. In order of precedence, it prefers Pods that are unscheduled, are
// not ready, have the lowest deletion cost, have the fewest open connections, are on the node with
// the most Pods, and are newest.
func Surplus(pods []*cache.Pod, n int) []*cache.Pod {
	if n <= 0 {
		return nil
	}
	order := slices.Clone(pods)
	slices.SortFunc(order, func(a, b *cache.Pod) int { return compareForDeletion(a, b, 0, 0) })
	if n >= len(order) {
		return order
	}
	// Rank each Pod by how many Pods its node will still have when its turn comes.
	rank := make(map[*cache.Pod]int, len(order))
	perNode := map[string]int{}
	for _, p := range slices.Backward(order) {
		perNode[p.Node]++
		rank[p] = perNode[p.Node]
	}
	slices.SortFunc(order, func(a, b *cache.Pod) int { return compareForDeletion(a, b, rank[a], rank[b]) })
	return order[:n]
}

// compareForDeletion sorts the most expendable Pod first.
func compareForDeletion(a, b *cache.Pod, rankA, rankB int) int {
	return cmp.Or(
		compareBool(a.Node != "", b.Node != ""),
		compareBool(a.Ready, b.Ready),
		cmp.Compare(a.Cost, b.Cost),
		cmp.Compare(a.Connections.Open, b.Connections.Open),
		compareBool(!a.Connections.Counted, !b.Connections.Counted), // an uncounted Pod may have more
		cmp.Compare(rankB, rankA),
		b.Created.Compare(a.Created),
		cmp.Compare(a.Key.Name, b.Key.Name),
	)
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	default:
		return 1
	}
}
