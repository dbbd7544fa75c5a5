package disruption

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// taintChanged records when each NoExecute taint of a node was first seen. The times are on this
// leader's clock, so every Pod's toleration period restarts when the leader changes.
func (d *Controller) taintChanged(before, n *cache.Node) {
	if n == nil {
		delete(d.tainted, before.Place.Name)
		return
	}
	name := n.Place.Name
	old := d.tainted[name]
	cur := map[scheduling.Taint]time.Time{}
	for _, t := range n.Place.Taints {
		if t.Effect != scheduling.NoExecute {
			continue
		}
		since, ok := old[t]
		if !ok {
			since = time.Now()
		}
		cur[t] = since
	}
	if len(cur) == 0 && len(old) == 0 {
		return
	}

	d.tainted[name] = cur
	if len(cur) == 0 {
		delete(d.tainted, name)
	}
	d.evictions.Add(controller.Everything)
}

// intolerantPods returns the Pods that must be evicted because of taints, with the reasons, and the
// time until the next toleration expires.
func (d *Controller) intolerantPods() (out map[state.Key]evictionReason, requeueAfter time.Duration) {
	out = map[state.Key]evictionReason{}
	for name, taints := range d.tainted {
		for _, p := range d.Cache.ByNode[name] {
			if !p.Active() || d.Cache.Anchored(p) || d.owners.Owns(p) && !d.owners.Leaves(p, workload.NodeDrained) {
				continue
			}
			for t, since := range taints {
				seconds := p.Shape.TolerationSeconds(t)
				if seconds < 0 {
					continue
				}
				if remaining := time.Duration(seconds)*time.Second - time.Since(since); remaining > 0 {
					if requeueAfter == 0 || remaining < requeueAfter {
						requeueAfter = remaining
					}
					continue
				}
				out[p.Key] = evictionReason{core.ReasonTainted, nodeText(name) + "has the taint " + t.String() + ", which the Pod does not tolerate"}
			}
		}
	}
	return out, requeueAfter
}
