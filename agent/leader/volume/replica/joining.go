package replica

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// joinTimeout is how long the first mirrors of existing volumes wait for a new node to become ready.
const joinTimeout = 30 * time.Second

// awaitsJoin reports whether a volume that has run with one copy waits for a node that is joining.
// The third node allows mirrors before it can hold any, so the second would otherwise get them all.
func (p *pass) awaitsJoin(v *volume) bool {
	mirror := v.state.Mirror
	if mirror == nil || !mirror.Formatted || len(mirror.Members) > 1 {
		return false
	}

	hasReported := func(n *cache.Node) bool { return n.Known }
	for name, n := range p.nodes {
		if n.available() && p.nodeIs(name, hasReported) {
			continue
		}
		if left := p.timeToJoin(name); left > 0 {
			p.requeueAfter(min(left, time.Second))
			return true
		}
	}
	return false
}

// timeToJoin returns how much longer a node that cannot take mirrors counts as joining.
func (p *pass) timeToJoin(name string) time.Duration {
	row, exists := p.term.Store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !exists || p.isLost(name) {
		return 0
	}
	node, err := object.Decode[corev1.Node](row)
	if err != nil || node.Spec.Unschedulable { // the cache reports a decoding error
		return 0
	}

	age := p.now.Sub(node.CreationTimestamp.Time)
	if age < 0 { // a clock that was wrong must not delay the mirrors
		return 0
	}
	return joinTimeout - age
}
