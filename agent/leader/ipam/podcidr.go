// Package ipam owns the blocks of addresses that nodes give to their Pods. Which Pod gets
// which address it leaves to the node.
package ipam

import (
	"context"
	"errors"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A node is given so many addresses for each Pod that it takes: those of Pods that
// are gone rest for a while.
const blockShare = 5.0 / 4

var errNoPodCIDR = errors.New("the cluster has no block of addresses left for a node's Pods")

// An Allocator gives nodes the addresses of their Pods.
type Allocator struct {
	*controller.Term
	queue *reconcile.Queue[state.Key]
}

func New(t *controller.Term) *Allocator { return &Allocator{Term: t, queue: controller.NewQueue()} }

func (a *Allocator) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "addresses", Queue: a.queue, Reconcile: a.reconcile, Resync: time.Minute,
		Watches: cache.Watches{OnNode: func(_, now *cache.Node) {
			if now != nil && now.PodCIDRs < podCIDRsFor(now.Capacity) {
				a.queue.Add(controller.Everything)
			}
		}},
	}
}

// reconcile gives each node the addresses of its Pods. A block is one node's, from
// the entry in the log that says so until the node is removed.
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
	used := map[netip.Prefix]bool{}
	type lack struct {
		node *corev1.Node
		at   uint64
		n    int
	}
	var lacks []lack
	for _, row := range a.Store.List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return err
		}
		have := object.PodCIDRs(n)
		for _, b := range have {
			used[b] = true
		}
		if missing := podCIDRsFor(n.Status.Capacity.Pods().Value()) - len(have); missing > 0 {
			lacks = append(lacks, lack{n, row.Version, missing})
		}
	}
	var ops []*logv1.Op
	next := netip.PrefixFrom(object.PodRange.Addr(), object.PodCIDRBits)
	for _, l := range lacks {
		blocks := object.PodCIDRs(l.node)
		for range l.n {
			for used[next] {
				next = after(next)
			}
			if !object.PodRange.Contains(next.Addr()) || object.ProbeRange.Contains(next.Addr()) {
				return errNoPodCIDR
			}
			used[next] = true
			blocks = append(blocks, next)
		}
		object.SetPodCIDRs(l.node, blocks)
		op, err := object.Put(l.node, l.at)
		if err != nil {
			return err
		}
		ops = append(ops, op)
	}
	_, err = a.Commit(ctx, ops)
	return err
}

// lacksPodCIDRs tells whether some node has too few, without reading any.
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

// podCIDRsFor is how many blocks a node has that takes so many Pods.
func podCIDRsFor(pods int64) int {
	const each = 1<<(32-object.PodCIDRBits) - 2
	return max(1, int((float64(pods)*blockShare+each-1)/each))
}

func after(p netip.Prefix) netip.Prefix {
	b := p.Addr().As4()
	n := uint32(b[0])<<24 | uint32(b[1])<<16 | uint32(b[2])<<8 | uint32(b[3])
	n += 1 << (32 - p.Bits())
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)}), p.Bits())
}
