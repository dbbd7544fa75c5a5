package peer

import (
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// A nodeSummary has the fields of a Node that a new node is checked against.
type nodeSummary struct {
	blocks    int // Pod address blocks that the node has or needs
	tunnelKey string
}

// nodeSummaries caches the summaries, so that a join decodes only the Nodes that have changed since
// the previous one. The zero value is ready to use.
type nodeSummaries struct {
	mu    sync.Mutex
	byRow map[*state.Row]nodeSummary // replaced, never modified
}

// read returns the summaries of all Nodes in store. The caller must not modify the result.
func (c *nodeSummaries) read(store *state.Store) map[*state.Row]nodeSummary {
	c.mu.Lock()
	defer c.mu.Unlock()
	current := make(map[*state.Row]nodeSummary, len(c.byRow)+1)
	for _, row := range store.List(object.KindNode, "", "") {
		summary, cached := c.byRow[row]
		if !cached {
			if n, err := object.Decode[corev1.Node](row); err == nil { // other readers report the error
				summary = nodeSummary{blocks: max(1, len(n.Spec.PodCIDRs)), tunnelKey: n.Annotations[object.AnnotationTunnelKey]}
			}
		}
		current[row] = summary
	}

	c.byRow = current
	return current
}
