package workload

import (
	"cmp"
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
)

// Surplus picks n Pods to delete. It prefers, in order of precedence:
//   - unscheduled Pods
//   - Pods that are not ready
//   - Pods with the lowest deletion cost
//   - Pods with the fewest open connections
//   - Pods on the node that has the most Pods
//   - the newest Pods
func Surplus(pods []*cache.Pod, n int) []*cache.Pod {
	if n <= 0 {
		return nil
	}
	order := slices.Clone(pods)
	slices.SortFunc(order, func(a, b *cache.Pod) int { return compareForDeletion(a, b, 0, 0) })
	if n >= len(order) {
		return order
	}
	// A Pod's rank is the number of Pods that its node still has after all Pods earlier in the
	// order have been deleted.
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
		compareBool(!a.Connections.Counted, !b.Connections.Counted), // an unknown count may be higher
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
