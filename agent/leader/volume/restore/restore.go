// Package restore chooses the node that receives restored volumes. A Pod runs where its volumes
// are, so the choice also places the Pods that use them, which may not exist yet.
package restore

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
)

// cacheTimeout limits the wait for the leader's cache. The cache stops updating when the term ends.
const cacheTimeout = 10 * time.Second

// A Request asks for one node for claims that are restored together.
type Request struct {
	Namespace string
	// Claims has the size of each claim in bytes, by name. A claim need not exist.
	Claims map[string]int64
	// Node is the user's choice, if any.
	Node string
	// Room has each node's free bytes, minus the amount by which the node's volumes may still grow.
	Room map[string]int64
}

// A Placement is the answer to a Request.
type Placement struct {
	Node string // empty if no node is available
	// Related lists the other claims that Pods use together with the restored ones.
	Related []string
	// Warnings explain why those Pods may not start on Node.
	Warnings []string
	// Release must be called once the claims are bound or the restore has failed.
	Release func()
}

// A Placer places restores during one leader term. A restore cannot outlast the term, because only
// the leader can bind its claims.
type Placer struct {
	*controller.Term

	mu      sync.Mutex
	running []*Request // restores in progress, oldest first, with Node set
}

// New returns a Placer for one term.
func New(t *controller.Term) *Placer { return &Placer{Term: t} }

// Place chooses a node. Until the placement is released, later requests treat the claims as being
// on that node.
func (p *Placer) Place(ctx context.Context, req Request) (Placement, error) {
	ctx, cancel := context.WithTimeout(ctx, cacheTimeout)
	defer cancel()
	// Nodes are read from the cache, which may lag behind a label or taint that was just set.
	for _, row := range p.Store.List(object.KindNode, "", "") {
		if err := p.Cache.Await(ctx, row.Version); err != nil {
			return Placement{}, err
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	ns, err := readNamespace(p.Store, &req, p.running)
	if err != nil {
		return Placement{}, err
	}
	req.Room = maps.Clone(req.Room)
	for _, other := range p.running {
		for _, size := range other.Claims {
			if _, ok := req.Room[other.Node]; ok {
				req.Room[other.Node] -= size
			}
		}
	}

	var out Placement
	p.Cache.Lock()
	c := newChooser(p.Cache, ns, &req)
	c.simulate(func() {
		out.Node = cmp.Or(req.Node, c.choose())
		if out.Node != "" {
			out.Warnings = c.warnings(out.Node)
		}
	})
	p.Cache.Unlock()

	req.Node = out.Node
	out.Related = c.related
	p.running = append(p.running, &req)
	out.Release = func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.running = slices.DeleteFunc(p.running, func(r *Request) bool { return r == &req })
	}
	return out, nil
}

// choose returns the best node, or "" if no node is available.
func (c *chooser) choose() string {
	best, candidates := c.bestNodes()

	// Prefer a node that has the related claims, unless the Pods may not run there but may run on
	// another node.
	for _, node := range c.nodesOf(c.related) {
		if c.permitted(node) || best > fitPermitted {
			return node
		}
	}
	for _, node := range c.nodesOf(slices.Collect(maps.Keys(c.req.Claims))) {
		if len(c.users) == 0 || len(candidates) == 0 || slices.Contains(candidates, node) {
			return node
		}
	}
	if len(candidates) == 0 {
		return ""
	}
	preferred := c.nodesOf(c.ns.possiblyRelated(c.req.Claims))
	if len(c.users) > 0 {
		preferred = []string{c.schedulersChoice()}
	}
	for _, node := range preferred {
		if room, known := c.req.Room[node]; slices.Contains(candidates, node) && (!known || room >= c.need(node)) {
			return node
		}
	}
	return slices.MaxFunc(candidates, func(a, b string) int { return cmp.Compare(c.req.Room[a], c.req.Room[b]) })
}

// nodesOf returns the ready nodes that store the claims' data. The node that most recently
// received a volume comes first, because it reflects the latest decision of the user or of an
// earlier restore.
func (c *chooser) nodesOf(claims []string) (nodes []string) {
	claims = slices.Sorted(slices.Values(claims))
	slices.SortStableFunc(claims, func(a, b string) int { return c.ns.claims[b].compareAge(c.ns.claims[a]) })
	for _, name := range claims {
		if node := c.ns.claims[name].node; c.ready(node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

func (c *chooser) warnings(node string) (out []string) {
	var missing []string
	for _, name := range c.related {
		switch other := c.ns.claims[name]; {
		case other.node == node:
		case c.ready(other.node):
			out = append(out, fmt.Sprintf("the same Pods use persistentvolumeclaim/%s, which is on node %s: restore it too, or run \"skein volume move %s --to %s -n %s\"",
				name, other.node, name, node, c.req.Namespace))
		case other.bound:
			missing = append(missing, name)
		}
	}
	if len(missing) > 0 {
		out = append(out, fmt.Sprintf("the Pods also wait for the data of persistentvolumeclaim/%s; a restore will place it on node %s too",
			strings.Join(missing, ", persistentvolumeclaim/"), node))
	}
	if len(c.users) > 0 {
		if why := c.refusal(node, fitFully); why != "" {
			out = append(out, fmt.Sprintf("the Pods that use the data may not start on node %s: %s", node, why))
		}
	}
	return out
}
