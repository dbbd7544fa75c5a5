// Package ipam assigns Pod CIDRs to nodes. Each node assigns addresses from its CIDRs to its own
// Pods.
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

// addressesPerPod is the number of addresses that a node gets per Pod of capacity. The surplus is
// needed because the addresses of deleted Pods are not reused immediately.
const addressesPerPod = 5.0 / 4

var errNoPodCIDR = errors.New("no free Pod CIDR left in the cluster")

// An Allocator assigns Pod CIDRs to nodes.
type Allocator struct {
	*controller.Term
	queue *reconcile.Queue[state.Key]
}

func New(t *controller.Term) *Allocator { return &Allocator{Term: t, queue: controller.NewQueue()} }

func (a *Allocator) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "addresses", Queue: a.queue, Reconcile: a.reconcile, Resync: time.Minute,
		Watches: cache.Watches{OnNode: func(_, cur *cache.Node) {
			if cur != nil && cur.PodCIDRs < podCIDRsFor(cur.Capacity) {
				a.queue.Add(controller.Everything)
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
	used := map[netip.Prefix]bool{}
	type shortfall struct {
		node    *corev1.Node
		version uint64
		n       int
	}
	var shortfalls []shortfall
	for _, row := range a.Store.List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return err
		}
		assigned := object.PodCIDRs(n)
		for _, b := range assigned {
			used[b] = true
		}
		if missing := podCIDRsFor(n.Status.Capacity.Pods().Value()) - len(assigned); missing > 0 {
			shortfalls = append(shortfalls, shortfall{n, row.Version, missing})
		}
	}
	var ops []*logv1.Op
	next := netip.PrefixFrom(object.PodRange.Addr(), object.PodCIDRBits)
	for _, l := range shortfalls {
		blocks := object.PodCIDRs(l.node)
		for range l.n {
			for used[next] {
				next = nextPrefix(next)
			}
			if !object.PodRange.Contains(next.Addr()) || object.ProbeRange.Contains(next.Addr()) {
				return errNoPodCIDR
			}
			used[next] = true
			blocks = append(blocks, next)
		}
		object.SetPodCIDRs(l.node, blocks)
		op, err := object.Put(l.node, l.version)
		if err != nil {
			return err
		}
		ops = append(ops, op)
	}
	_, err = a.Commit(ctx, ops)
	return err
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

func nextPrefix(p netip.Prefix) netip.Prefix {
	b := p.Addr().As4()
	n := uint32(b[0])<<24 | uint32(b[1])<<16 | uint32(b[2])<<8 | uint32(b[3])
	n += 1 << (32 - p.Bits())
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)}), p.Bits())
}
