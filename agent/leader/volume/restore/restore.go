// Package restore chooses the node that receives restored volumes. A Pod runs where its volumes
// are, so the choice also places the Pods that use them, which may not exist yet.
package restore

import (
	"cmp"
	"context"
	"slices"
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
	// Volumes has the IDs of the new volumes, by claim.
	Volumes map[string]string
	// Images has the disk space of those that are known to become mirrored volumes, by claim.
	Images map[string]int64
}

// A Placement is the answer to a Request.
type Placement struct {
	Node string // empty if no node is available
	// Related lists the other claims that Pods use together with the restored ones.
	Related []string
	// Warnings explain why those Pods may not start on Node.
	Warnings []string
	// NoRoom is why the request's Images do not fit on Node, or empty.
	NoRoom string
	// Reserve replaces the request's Images once the files are on the node, and checks them again.
	Reserve func(ctx context.Context, images map[string]int64) (noRoom string, err error)
	// Release must be called once the claims are bound or the restore has failed.
	Release func()
}

// A Placer places restores during one leader term. A restore cannot outlast the term, because only
// the leader can bind its claims.
type Placer struct {
	term  *controller.Term
	usage UsageFetcher

	mu      sync.Mutex // guards running; taken before the cache's lock
	running []*Request // restores in progress, oldest first, with Node set
}

// New returns a Placer for one term. usage may be nil.
func New(term *controller.Term, usage UsageFetcher) *Placer { return &Placer{term: term, usage: usage} }

// Place chooses a node. Until the placement is released, later requests treat the claims as being
// on that node, and the ledger counts their volumes.
func (p *Placer) Place(ctx context.Context, req Request) (Placement, error) {
	if err := p.awaitNodes(ctx); err != nil {
		return Placement{}, err
	}

	release, err := p.term.TakeTurn(ctx)
	if err != nil {
		return Placement{}, err
	}
	defer release()

	p.mu.Lock()
	defer p.mu.Unlock()

	ns, err := readNamespace(p.term.Store, &req, p.running)
	if err != nil {
		return Placement{}, err
	}
	placement := p.evaluate(ns, &req)

	p.running = append(p.running, &req)
	placement.Reserve = func(ctx context.Context, images map[string]int64) (string, error) {
		return p.reserve(ctx, &req, images)
	}
	placement.Release = func() { p.release(&req) }
	return placement, nil
}

// awaitNodes waits until the cache has all Nodes as they are stored. The cache may lag behind a
// label or taint that was just set.
func (p *Placer) awaitNodes(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cacheTimeout)
	defer cancel()

	for _, row := range p.term.Store.List(object.KindNode, "", "") {
		if err := p.term.Cache.Await(ctx, row.Version); err != nil {
			return err
		}
	}
	return nil
}

// evaluate returns the placement for a request, without its functions. It sets req.Node.
func (p *Placer) evaluate(ns *namespace, req *Request) Placement {
	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	p.term.UpdateDisks()
	p.estimateUnsized(ns, req)
	chooser := newChooser(p.term.Cache, ns, req)
	placement := Placement{Related: chooser.related}
	chooser.simulate(func() {
		placement.Node = cmp.Or(req.Node, chooser.choose())
		if placement.Node != "" {
			placement.Warnings = chooser.warnings(placement.Node)
		}
	})

	req.Node = placement.Node
	if req.Node != "" {
		placement.NoRoom = p.hold(req)
	}
	return placement
}

func (p *Placer) release(req *Request) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.running = slices.DeleteFunc(p.running, func(other *Request) bool { return other == req })
	p.dropHolds(req)
}
