// Package ipam assigns Pod CIDRs to nodes. Each node assigns addresses from its CIDRs to its own
// Pods.
package ipam

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// addressesPerPod is the number of addresses that a node gets per Pod of capacity. The surplus is
// needed because the addresses of deleted Pods are not reused immediately.
const addressesPerPod = 5.0 / 4

var errNoPodCIDR = errors.New("no free Pod CIDR left in the cluster")

// An Allocator assigns Pod CIDRs to nodes.
type Allocator struct {
	*controller.Term
	queue *reconcile.Queue[state.Key]
	// complete has the CIDRs of the Nodes that had enough at the last assignment.
	complete map[*state.Row][]string
}

func New(t *controller.Term) *Allocator { return &Allocator{Term: t, queue: controller.NewQueue()} }

func (a *Allocator) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "addresses", Queue: a.queue, Reconcile: a.reconcile, Resync: time.Minute,
		Watches: cache.Watches{OnNode: func(old, cur *cache.Node) {
			if cur != nil && cur.PodCIDRs < podCIDRsFor(cur.Capacity) {
				a.EnqueueForNode(a.queue, old, cur)
			}
		}},
	}
}

// reconcile assigns Pod CIDRs to the nodes that have too few. A CIDR belongs to a node from the log
// entry that assigns it until the node is removed.
func (a *Allocator) reconcile(ctx context.Context, _ state.Key) error {
	for {
		err := a.assignOnce(ctx)
		if !controller.IsConflict(err) {
			return err
		}
		a.Cache.AwaitChange(ctx)
	}
}

func (a *Allocator) assignOnce(ctx context.Context) error {
	release, err := a.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	if !a.lacksPodCIDRs() {
		return nil
	}
	nodes, err := a.nodes()
	if err != nil {
		return err
	}
	var ops []*logv1.Op
	for _, n := range assign(nodes, a.Ranges) {
		op, err := object.Put(n, object.Version(n))
		if err != nil {
			return err
		}
		ops = append(ops, op)
	}
	if len(ops) > 0 {
		if _, err := a.Commit(ctx, ops); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return len(n.Spec.PodCIDRs) == 0 }) {
		return errNoPodCIDR
	}
	return nil
}

// nodes returns all Nodes. Those that are known to have enough CIDRs are not decoded again, and
// have no other fields.
func (a *Allocator) nodes() ([]*corev1.Node, error) {
	var nodes []*corev1.Node
	complete := make(map[*state.Row][]string, len(a.complete))
	for _, row := range a.Store.List(object.KindNode, "", "") {
		if cidrs, ok := a.complete[row]; ok {
			complete[row] = cidrs
			nodes = append(nodes, &corev1.Node{Spec: corev1.NodeSpec{PodCIDRs: cidrs}})
			continue
		}
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		if len(object.PodCIDRs(n)) >= podCIDRsFor(n.Status.Capacity.Pods().Value()) {
			complete[row] = n.Spec.PodCIDRs
		}
		nodes = append(nodes, n)
	}
	a.complete = complete
	return nodes, nil
}

// assign adds the lowest free CIDRs to the nodes that have too few, and returns the nodes that it
// has changed. If the range is nearly full, it keeps one CIDR for each node that has none.
func assign(nodes []*corev1.Node, ranges networking.Ranges) (changed []*corev1.Node) {
	used := map[netip.Prefix]bool{}
	waiting := 0 // nodes without a CIDR
	for _, n := range nodes {
		blocks := object.PodCIDRs(n)
		for _, b := range blocks {
			used[b] = true
		}
		if len(blocks) == 0 {
			waiting++
		}
	}
	next := uint32(0)
	for _, n := range nodes {
		blocks := object.PodCIDRs(n)
		before := len(blocks)
		if before == 0 {
			waiting--
		}
		for len(blocks) < podCIDRsFor(n.Status.Capacity.Pods().Value()) {
			if free := int(ranges.Blocks()) - len(used); free <= 0 || len(blocks) > 0 && free <= waiting {
				break
			}
			for used[ranges.Block(next)] {
				next++
			}
			used[ranges.Block(next)] = true
			blocks = append(blocks, ranges.Block(next))
		}
		if len(blocks) > before {
			object.SetPodCIDRs(n, blocks)
			changed = append(changed, n)
		}
	}
	return changed
}

// lacksPodCIDRs reports whether any node has too few CIDRs. It uses the cache and decodes no rows.
func (a *Allocator) lacksPodCIDRs() bool {
	a.Cache.Lock()
	defer a.Cache.Unlock()
	for _, n := range a.Cache.Nodes {
		if n.PodCIDRs < podCIDRsFor(n.Capacity) {
			return true
		}
	}
	return false
}

// podCIDRsFor returns the number of CIDRs needed for the given Pod capacity.
func podCIDRsFor(pods int64) int {
	const addressesPerCIDR = 1<<(32-object.PodCIDRBits) - 2
	return max(1, int((float64(pods)*addressesPerPod+addressesPerCIDR-1)/addressesPerCIDR))
}
