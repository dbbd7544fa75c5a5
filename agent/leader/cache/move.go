package cache

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// The reason and the message of the DisruptionTarget condition of a Pod that has a Move.
const (
	ReasonRebalance = "EvictionByRebalance"
	WhyRebalance    = "Pods are being rebalanced"
)

// A Move requests that a Pod be replaced on another node. It is not stored, so a new leader cancels
// the moves of its predecessor.
type Move struct {
	UID string // of the Pod
	To  string
}

// Pinned returns request restricted to one node.
func Pinned(request scheduling.Pod, node string) scheduling.Pod {
	shape := *request.Shape
	shape.Pin = node
	request.Shape = &shape
	return request
}

// Steer returns the request for a new Pod that replaces the named Pod. If that Pod has a Move, and
// the new Pod fits on its target, the request is restricted to that node. The caller holds the
// cache's lock.
func (c *Cache) Steer(request scheduling.Pod, namespace, replaces string) scheduling.Pod {
	move, ok := c.Moves[state.Key{Kind: object.KindPod, Namespace: namespace, Name: replaces}]
	if !ok || request.Shape.Pin != "" {
		return request
	}
	if pinned := Pinned(request, move.To); c.View.Refuse(pinned) == nil {
		return pinned
	}
	return request
}

// Expendable reports whether p replaces a Pod that still serves and does not have to leave, because
// its eviction is a Move or was canceled. The caller holds the cache's lock.
func (c *Cache) Expendable(p *Pod) bool {
	old := c.Pods[state.Key{Kind: object.KindPod, Namespace: p.Key.Namespace, Name: p.Replaces}]
	return old != nil && old.Owner == p.Owner && old.Ready && (old.Evicted == "" || old.Eviction.Move)
}
