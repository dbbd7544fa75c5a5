package placement

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// joinTimeout is how long the first mirrors of existing volumes wait for a new node to become ready.
const joinTimeout = 30 * time.Second

// awaitsJoin reports whether a volume that has run with one copy waits for a node that is joining.
// The third node allows mirrors before it can hold any, so the second would otherwise get them all.
func (p *Placer) awaitsJoin(v *model.Volume) bool {
	mirror := v.State.Mirror
	if mirror == nil || !mirror.Formatted || len(mirror.Members) > 1 {
		return false
	}

	hasReported := func(n *cache.Node) bool { return n.Known }
	for name, n := range p.View.Nodes {
		if n.Available() && p.View.NodeIs(name, hasReported) {
			continue
		}
		if left := p.timeToJoin(name); left > 0 {
			p.Txn.RequeueAfter(min(left, time.Second))
			return true
		}
	}
	return false
}

// timeToJoin returns how much longer a node that cannot take mirrors counts as joining.
func (p *Placer) timeToJoin(name string) time.Duration {
	row, exists := p.View.Store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !exists || p.View.IsLost(name) {
		return 0
	}
	node, err := object.Decode[corev1.Node](row)
	if err != nil || node.Spec.Unschedulable { // the cache reports a decoding error
		return 0
	}

	age := p.View.Now.Sub(node.CreationTimestamp.Time)
	if age < 0 { // a clock that was wrong must not delay the mirrors
		return 0
	}
	return joinTimeout - age
}
