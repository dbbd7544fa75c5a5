package model

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/scheduling/ledger"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/headroom"
)

// ReplaceReplicaAfter is how long a node must be lost, or unable to update a replica, before
// another node gets a new replica. Reboots and repairs usually take less time, and waiting for them
// is cheaper than sending all data again.
const ReplaceReplicaAfter = 30 * time.Minute

// A Node is a candidate for keeping replicas.
type Node struct {
	Name string
	Zone string

	Ready         bool
	Lost          time.Duration // how long this leader has seen it as not ready; 0 only if ready
	Unschedulable bool          // gets no new replicas: cordoned, shutting down or short of disk

	MirrorObstacle string // why it cannot hold a mirrored volume, if that is known

	Full     bool // its disk is full
	Replicas int  // replicas assigned to it in this pass

	// Its disk space, less what this pass has placed. None of these is negative.
	free         int64 // bytes that the ledger lets this node still use
	overdraft    int64 // bytes by which it is overcommitted; free is then 0
	extraForData int64 // see FreeForData
	promised     int64 // see ledger.Balance
}

// Available reports whether a node can take new replicas and Pods.
func (n *Node) Available() bool { return n.Ready && !n.Unschedulable }

// IsLeaving reports whether a node is being drained or shut down.
func IsLeaving(n *cache.Node) bool { return n.Drain.Leaving != nil }

// DrainsVolumes reports whether a node's drain request includes its volumes.
func DrainsVolumes(n *cache.Node) bool { return IsLeaving(n) && n.Drain.Leaving.Volumes }

// UserDrainsVolumes is like DrainsVolumes, but excludes a node that is only shutting down.
func UserDrainsVolumes(n *cache.Node) bool {
	return DrainsVolumes(n) && n.Drain.Leaving.Reason == core.ReasonDrain
}

// NodeKey returns the key of a Node.
func NodeKey(name string) state.Key { return state.Key{Kind: object.KindNode, Name: name} }

// MinRoom is the free space below which thin copies cannot be relied on to grow.
const MinRoom = headroom.ForTakeover

// HasRoomForWrites reports whether thin copies can still grow on a node.
func (n *Node) HasRoomForWrites() bool { return n.FreeForData() >= MinRoom }

// PlacementRetryInterval is how often to look for a node that can take a volume.
const PlacementRetryInterval = 5 * time.Second

// A pass reads each node's balance from the ledger when it begins, and deducts what it places. The
// ledger takes over when the pass is committed. No other controller plans in between.

// ReadBalance sets a node's disk space. A disk of unknown size has none.
func (n *Node) ReadBalance(b ledger.Balance) {
	if b.Free != ledger.Unlimited {
		n.promised = b.Promised
		n.extraForData = b.ForData - b.Free
		n.setBalance(b.Free)
	}
}

func (n *Node) balance() int64 { return n.free - n.overdraft }

func (n *Node) setBalance(bytes int64) {
	n.free = max(0, bytes)
	n.overdraft = max(0, -bytes)
}

// FreeForData returns the space that is described at [ledger.Balance.ForData].
func (n *Node) FreeForData() int64 { return max(0, n.balance()+n.extraForData) }

// FreeForReplicas returns the space for thin copies and for replicas of directories. These take only
// the space of their data, and move on when the disk fills up, so they may use what is promised to
// other directories.
func (n *Node) FreeForReplicas() int64 { return max(0, n.balance()+n.promised) }

// FitsImage reports whether a node has room for an image of v with the given size, in addition to
// the space that v already has there.
func (n *Node) FitsImage(v *Volume, size int64) bool {
	room := n.balance()
	switch {
	case v.Thin():
		room = n.FreeForReplicas()
	case n.Name == v.Owner():
		room += min(v.Promised, n.promised) // a directory that is converted stops growing
	}
	if mirror := v.State.Mirror; mirror != nil && mirror.Unreserved && HasMemberOn(mirror.Record, n.Name) {
		room = max(room, n.FreeForData())
	}

	missing := size - v.Covered[n.Name]
	return missing <= 0 || missing <= room
}

// ReserveImage deducts an image of v from the node's space.
func (n *Node) ReserveImage(v *Volume, size int64) {
	missing := size - v.Covered[n.Name]
	if missing <= 0 {
		return
	}

	n.setBalance(n.balance() - missing)
	if v.Covered == nil {
		v.Covered = map[string]int64{}
	}
	v.Covered[n.Name] = size
}

// FitsCopies reports whether a node has room for a copy of each volume that has none there.
func (n *Node) FitsCopies(volumes ...*Volume) bool {
	var images, files int64
	for _, v := range volumes {
		switch {
		case v.HasCopyOn(n.Name):
		case v.Ownership.Mirrored && v.Thin():
			files += max(0, v.Reservation()-v.Covered[n.Name])
		case v.Ownership.Mirrored:
			images += max(0, v.Reservation()-v.Covered[n.Name])
		default:
			files += v.Size()
		}
	}
	return images <= n.free && images+files <= n.FreeForReplicas()
}

// ReserveCopy deducts a copy of v from the node's space, unless the node has one.
func (n *Node) ReserveCopy(v *Volume) {
	switch {
	case v.HasCopyOn(n.Name):
	case v.Ownership.Mirrored:
		n.ReserveImage(v, v.Reservation())
	default:
		n.setBalance(n.balance() - v.Size())
	}
}
