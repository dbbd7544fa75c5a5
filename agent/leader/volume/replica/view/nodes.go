package view

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
)

// CanMirror reports whether the cluster has enough nodes for a volume to get mirrors.
func (w *View) CanMirror() bool { return len(w.Nodes) >= storage.MinMirrorNodes }

// NodeNames returns the names of all nodes, sorted so that ties are always broken the same way.
func (w *View) NodeNames() []string { return slices.Sorted(maps.Keys(w.Nodes)) }

// InCluster reports whether a node existed when the pass began.
func (w *View) InCluster(node string) bool { return w.Nodes[node] != nil }

// IsReady reports whether a node was ready when the pass began.
func (w *View) IsReady(node string) bool { return w.InCluster(node) && w.Nodes[node].Ready }

// CachedNode returns the current state of a node, or nil if it is not in the cluster.
func (w *View) CachedNode(name string) *cache.Node {
	w.Cache.Lock()
	defer w.Cache.Unlock()

	return w.Cache.Nodes[name]
}

// IsLost reports whether a node has been declared lost, or is not in the cluster.
func (w *View) IsLost(node string) bool {
	w.Cache.Lock()
	defer w.Cache.Unlock()

	cached := w.Cache.Nodes[node]
	return cached == nil || cached.Lost()
}

// NodeIs reports whether a node is in the cluster and currently meets a condition.
func (w *View) NodeIs(node string, condition func(*cache.Node) bool) bool {
	w.Cache.Lock()
	defer w.Cache.Unlock()

	cached := w.Cache.Nodes[node]
	return cached != nil && condition(cached)
}

// NodeObject returns the stored Node, or nil. The caller must not modify it.
func (w *View) NodeObject(name string) *corev1.Node {
	row, exists := w.Store.Get(model.NodeKey(name))
	if !exists {
		return nil
	}
	n, err := object.Shared[corev1.Node](row)
	if err != nil {
		return nil // the code that writes the Node reports the error
	}
	return n
}

// StuckDisk returns core.StuckDisk for the volume's owner.
func (w *View) StuckDisk(v *model.Volume) string {
	if owner := w.NodeObject(v.Owner()); owner != nil {
		return core.StuckDisk(owner)
	}
	return ""
}

// CanSend reports whether a volume's owner could fill a new replica.
func (w *View) CanSend(v *model.Volume) bool { return w.IsReady(v.Owner()) && !v.State.Missing() }
