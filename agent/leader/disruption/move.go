package disruption

import (
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/consensus/state"
)

// RequestMove marks a Pod for eviction, so that its workload replaces it on the node to. The mark
// is removed when cancel is called or the term ends. The caller must hold the cache's lock for both
// calls.
func (d *Controller) RequestMove(p *cache.Pod, to string) (cancel func()) {
	d.Cache.Moves[p.Key] = cache.Move{UID: p.Uid, To: to}
	d.evictions.Add(controller.Everything)
	return func() {
		delete(d.Cache.Moves, p.Key)
		d.evictions.Add(controller.Everything)
	}
}

// addMoves adds the Pods that have a move to reasons, unless they must leave anyway.
func (d *Controller) addMoves(reasons map[state.Key]evictionReason) {
	for key, move := range d.Cache.Moves {
		if p := d.Cache.Pods[key]; p != nil && p.Uid == move.UID && p.Active() && d.owners.Owns(p) && reasons[key].reason == "" {
			reasons[key] = evictionReason{cache.ReasonRebalance, cache.WhyRebalance}
		}
	}
}
