package workload

import (
	"cmp"
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
)

// Surplus picks n Pods to remove: the unbound first, then those that are not
// ready, then those that cost least, then those with the fewest open connections, then
// those of the node with the most of them, the newest first.
func Surplus(pods []*cache.Pod, n int) []*cache.Pod {
	if n <= 0 {
		return nil
	}
	order := slices.Clone(pods)
	slices.SortFunc(order, func(a, b *cache.Pod) int { return compareWorth(a, b, 0, 0) })
	if n >= len(order) {
		return order
	}
	// The n-th Pod of a node leaves when n are there: so its crowd is n.
	crowd := make(map[*cache.Pod]int, len(order))
	left := map[string]int{}
	for _, p := range slices.Backward(order) {
		left[p.Node]++
		crowd[p] = left[p.Node]
	}
	slices.SortFunc(order, func(a, b *cache.Pod) int { return compareWorth(a, b, crowd[a], crowd[b]) })
	return order[:n]
}

// compareWorth puts first what is missed least.
func compareWorth(a, b *cache.Pod, crowdA, crowdB int) int {
	return cmp.Or(
		compareBool(a.Node != "", b.Node != ""),
		compareBool(a.Ready, b.Ready),
		cmp.Compare(a.Cost, b.Cost),
		cmp.Compare(a.Connections.Open, b.Connections.Open),
		compareBool(!a.Connections.Counted, !b.Connections.Counted), // it may have more
		cmp.Compare(crowdB, crowdA),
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
