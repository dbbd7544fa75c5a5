package replica

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// replaceReplicaAfter is how long a node must be lost, or unable to update a replica, before
// another node gets a new replica. Reboots and repairs usually take less time, and waiting for them
// is cheaper than sending all data again.
const replaceReplicaAfter = 30 * time.Minute

// A node is a candidate for keeping replicas.
type node struct {
	name string
	zone string

	ready         bool
	lost          time.Duration // how long this leader has seen it as not ready; 0 only if ready
	unschedulable bool          // gets no new replicas: cordoned, shutting down or short of disk

	mirrorObstacle string // why it cannot hold a mirrored volume, if that is known

	full     bool // its disk is full
	replicas int  // replicas assigned to it in this pass

	// Its disk space, less what this pass has placed; see space.go. None of these is negative.
	free         int64 // bytes that the ledger lets this node still use
	overdraft    int64 // bytes by which it is overcommitted; free is then 0
	extraForData int64 // see freeForData
	promised     int64 // see ledger.Balance
}

// available reports whether a node can take new replicas and Pods.
func (n *node) available() bool { return n.ready && !n.unschedulable }

func (p *pass) readNodes() {
	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	p.term.UpdateDisks()
	p.nodes = map[string]*node{}
	for name, cached := range p.term.Cache.Nodes {
		place := &cached.Place
		n := &node{
			name:          name,
			zone:          place.Zone,
			ready:         place.Ready,
			unschedulable: place.Cordoned || place.Leaving || place.Unfit || place.Slow,
			full:          place.Full,
		}
		n.mirrorObstacle = p.term.Cache.MirrorObstacle(name)
		n.readBalance(p.term.Cache.Balance(name))
		if !n.ready {
			n.lost = max(time.Since(cached.Since), time.Nanosecond)
		}
		p.nodes[name] = n
	}
}

// nodeNames returns the names of all nodes, sorted so that ties are always broken the same way.
func (p *pass) nodeNames() []string { return slices.Sorted(maps.Keys(p.nodes)) }

// inCluster reports whether a node existed when the pass began.
func (p *pass) inCluster(node string) bool { return p.nodes[node] != nil }

// isReady reports whether a node was ready when the pass began.
func (p *pass) isReady(node string) bool { return p.inCluster(node) && p.nodes[node].ready }

// cachedNode returns the current state of a node, or nil if it is not in the cluster.
func (p *pass) cachedNode(name string) *cache.Node {
	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	return p.term.Cache.Nodes[name]
}

// isLost reports whether a node has been declared lost, or is not in the cluster.
func (p *pass) isLost(node string) bool {
	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	cached := p.term.Cache.Nodes[node]
	return cached == nil || cached.Lost()
}

// nodeIs reports whether a node is in the cluster and currently meets a condition.
func (p *pass) nodeIs(node string, condition func(*cache.Node) bool) bool {
	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	cached := p.term.Cache.Nodes[node]
	return cached != nil && condition(cached)
}

// isLeaving reports whether a node is being drained or shut down.
func isLeaving(n *cache.Node) bool { return n.Drain.Leaving != nil }

// drainsVolumes reports whether a node's drain request includes its volumes.
func drainsVolumes(n *cache.Node) bool { return isLeaving(n) && n.Drain.Leaving.Volumes }

// userDrainsVolumes is like drainsVolumes, but excludes a node that is only shutting down.
func userDrainsVolumes(n *cache.Node) bool {
	return drainsVolumes(n) && n.Drain.Leaving.Reason == core.ReasonDrain
}

func nodeKey(name string) state.Key { return state.Key{Kind: object.KindNode, Name: name} }

// nodeObject returns the stored Node, or nil.
func (p *pass) nodeObject(name string) *corev1.Node {
	row, exists := p.term.Store.Get(nodeKey(name))
	if !exists {
		return nil
	}
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nil // the code that writes the Node reports the error
	}
	return n
}

// stuckDisk returns core.StuckDisk for the volume's owner.
func (p *pass) stuckDisk(v *volume) string {
	if owner := p.nodeObject(v.owner()); owner != nil {
		return core.StuckDisk(owner)
	}
	return ""
}
