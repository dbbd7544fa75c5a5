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

// taintChanged notes since when a node has taints that running Pods leave for, by this leader's clock:
// a new one gives every Pod its whole time again.
func (d *Controller) taintChanged(before, n *cache.Node) {
	if n == nil {
		delete(d.tainted, before.Place.Name)
		return
	}
	name := n.Place.Name
	old, now := d.tainted[name], map[scheduling.Taint]time.Time{}
	for _, t := range n.Place.Taints {
		if t.Effect != scheduling.NoExecute {
			continue
		}
		since, known := old[t]
		if !known {
			since = time.Now()
		}
		now[t] = since
	}
	if len(now) == 0 && len(old) == 0 {
		return
	}
	if d.tainted[name] = now; len(now) == 0 {
		delete(d.tainted, name)
	}
	d.evictions.Add(controller.Everything)
}

// outstayed returns the Pods that are to leave a node for its taints, with the reason, and when there
// will be others.
func (d *Controller) outstayed() (out map[state.Key]evictionReason, again time.Duration) {
	out = map[state.Key]evictionReason{}
	for name, taints := range d.tainted {
		for _, p := range d.Cache.ByNode[name] {
			if !p.Active() || d.Cache.Anchored(p) || d.owners.Owns(p) && !d.owners.Leaves(p, workload.NodeDrained) {
				continue
			}
			for t, since := range taints {
				stays := p.Shape.Endures(t)
				if stays < 0 {
					continue
				}
				if left := time.Duration(stays)*time.Second - time.Since(since); left > 0 {
					if again == 0 || left < again {
						again = left
					}
					continue
				}
				out[p.Key] = evictionReason{core.ReasonTainted, nodeText(name) + "has the taint " + t.String() + ", which it does not tolerate"}
			}
		}
	}
	return out, again
}
