// Package ledger accounts for the disk space of each node. Every decision that needs room for a
// volume asks it.
//
// The ledger starts from a measurement of the free space, which includes everything that is on the
// disk: data, snapshots, retained volumes and retired copies. It then subtracts the part of each
// volume's share that the same measurement does not show yet. A copy therefore counts from the
// moment that it is placed, and only once.
package ledger

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/storage/headroom"
)

// A Kind says how a volume uses a node's disk.
type Kind int

// The kinds of shares.
const (
	// Directory is a promise: the volume takes the space as it is filled, and often never does.
	Directory Kind = iota
	// Replica is a directory's replica that is being sent for the first time.
	Replica
	// Primary and Mirror are the images of a mirrored volume. A thin image has a share only while it
	// is about to receive data.
	Primary
	Mirror
	// UnplacedMirror is a mirror that is about to be placed on any node other than the share's.
	UnplacedMirror
)

// A Share is the space that a volume needs on one node.
type Share struct {
	Node string
	Kind Kind
	// Bytes is the reservation, which can be less than the volume's size.
	Bytes int64
	// Settled is true for an image that has been in use. It is taken to be allocated on a node that
	// does not report its images.
	Settled bool
}

func (s Share) isImage() bool { return s.Kind == Primary || s.Kind == Mirror }

// A Source is the origin of a Measurement. It replaces those of the same or a lower Source.
type Source int

// The sources of measurements.
const (
	unmeasured Source = iota
	// Gossip is approximate, and describes the disk of the data directory.
	Gossip
	// Poll is the leader's request for the usage of a node's volumes.
	Poll
	// Report is a node's report on its mirrored volumes. Only this source has Images.
	Report
)

// A Measurement is the state of a node's disk at one time.
type Measurement struct {
	Source Source
	Size   int64 // 0 if it is unknown
	Free   int64
	Images map[string]int64 // allocated bytes, by volume ID
}

// Usage describes the data in a node's volumes.
type Usage struct {
	Volumes map[string]int64 // bytes, by volume ID
	Deleted int64            // bytes of deleted claims, which are removed when the disk fills up
	// Freezes is passed on as in storage.DiskUsage.
	Freezes map[string]time.Duration
}

// Unlimited is the balance of a disk of unknown size. It leaves room for additions.
const Unlimited = math.MaxInt64 / 2

// A Balance is the space that a node has left. Its values are negative if the node is overcommitted.
type Balance struct {
	// Free is what may still be allocated. It excludes the headroom.
	Free int64
	// Promised is the part of the directories' shares that they do not use. Free excludes it.
	Promised int64
	// ForDirectories is what may still be promised. A promise allocates nothing, so it may count on
	// the headroom and on the data of deleted claims.
	ForDirectories int64
	// ForData is what may be written without a new placement: the writes to thin volumes, the data
	// that a revert keeps, or the reservation that an undeleted volume had. It disregards promises,
	// and keeps less headroom.
	ForData int64
}

// A Ledger holds the accounts of all nodes. It is not safe for concurrent use, and it keeps the maps
// and slices that it is given.
type Ledger struct {
	accounts map[string]*account // by node
	shares   map[string][]Share  // by volume ID
	unplaced map[string]Share    // the shares of the kind UnplacedMirror, by volume ID
	gained   func()
}

// New returns an empty ledger. It calls gained after a change that may have made room.
func New(gained func()) *Ledger {
	return &Ledger{
		accounts: map[string]*account{},
		shares:   map[string][]Share{},
		unplaced: map[string]Share{},
		gained:   gained,
	}
}

func (l *Ledger) account(node string) *account {
	if l.accounts[node] == nil {
		l.accounts[node] = &account{shares: map[string][]Share{}}
	}
	return l.accounts[node]
}

// Put replaces the shares of a volume. Without shares, only the volume's data counts.
func (l *Ledger) Put(id string, shares ...Share) {
	old := l.shares[id]
	if slices.Equal(old, shares) {
		return
	}

	delete(l.shares, id)
	delete(l.unplaced, id)
	for _, share := range old {
		delete(l.account(share.Node).shares, id)
	}

	for _, share := range shares {
		l.shares[id] = append(l.shares[id], share)
		if share.Kind == UnplacedMirror {
			l.unplaced[id] = share
			continue
		}
		a := l.account(share.Node)
		a.shares[id] = append(a.shares[id], share)
	}

	for _, share := range slices.Concat(old, shares) {
		l.account(share.Node).sum()
	}
	if len(old) > 0 {
		l.gained()
	}
}

// Measure records the state of a node's disk, unless a better source has measured it.
func (l *Ledger) Measure(node string, m Measurement) {
	a := l.account(node)
	if m.Source < a.measured.Source {
		return
	}

	if m.Source != Report {
		m.Images = a.settledImages()
	}
	l.change(a, func() { a.measured = m })
}

// Lower records that a node has at most the given free bytes, until its next measurement.
func (l *Ledger) Lower(node string, free int64) {
	a := l.account(node)
	if a.measured.Source == unmeasured {
		l.Measure(node, Measurement{Source: Gossip, Free: free})
	}
	a.measured.Free = min(a.measured.Free, free)
}

// SetUsage records how much data a node's volumes have. Until then, they count as empty.
func (l *Ledger) SetUsage(node string, usage Usage) {
	a := l.account(node)
	l.change(a, func() { a.usage = usage })
}

// SetUsed records how much data one directory has, until the node's next SetUsage.
func (l *Ledger) SetUsed(node, id string, bytes int64) {
	usage := l.account(node).usage
	volumes := map[string]int64{}
	maps.Copy(volumes, usage.Volumes) // another ledger may share the map
	volumes[id] = bytes

	usage.Volumes = volumes
	l.SetUsage(node, usage)
}

// Forget drops the measurements of a node that has left the cluster.
func (l *Ledger) Forget(node string) {
	a := l.account(node)
	a.measured = Measurement{}
	a.usage = Usage{}
	a.sum()

	if len(a.shares) == 0 {
		delete(l.accounts, node)
	}
}

// CopyMeasurements gives the ledger the measurements of another.
func (l *Ledger) CopyMeasurements(from *Ledger) {
	for node, other := range from.accounts {
		a := l.account(node)
		a.measured = other.measured
		a.usage = other.usage
		a.sum()
	}
}

func (l *Ledger) change(a *account, apply func()) {
	before := a.balance(0)
	apply()
	a.sum()

	after := a.balance(0)
	if after.Free > before.Free || after.ForDirectories > before.ForDirectories {
		l.gained()
	}
}

// Balance returns what a node has left. allocatable is the node's allocatable disk space, or 0 if
// that is unknown.
func (l *Ledger) Balance(node string, allocatable int64) Balance {
	if a := l.accounts[node]; a != nil {
		return a.balance(allocatable)
	}
	return new(account).balance(allocatable)
}

// Covered returns the size up to which an image of a volume would not lower a node's balance,
// because the volume has already reserved or allocated that much there.
func (l *Ledger) Covered(node, id string) int64 {
	covered := l.Allocated(node, id)
	for _, share := range l.shares[id] {
		if share.Node == node && share.isImage() {
			covered = max(covered, share.Bytes)
		}
	}
	return covered
}

// Promised returns a volume's part of Balance.Promised.
func (l *Ledger) Promised(id string) int64 {
	for _, share := range l.shares[id] {
		if share.Kind == Directory {
			return max(0, share.Bytes-l.accounts[share.Node].usage.Volumes[id])
		}
	}
	return 0
}

// Allocated returns the disk space of a volume's image on a node, as of the last measurement.
func (l *Ledger) Allocated(node, id string) int64 {
	if a := l.accounts[node]; a != nil {
		return a.measured.Images[id]
	}
	return 0
}

// Used returns how much data a volume has on a node, as of the last poll.
func (l *Ledger) Used(node, id string) int64 {
	if a := l.accounts[node]; a != nil {
		return a.usage.Volumes[id]
	}
	return 0
}

// Measured returns what is known about a node's disk. The caller must not modify the maps.
func (l *Ledger) Measured(node string) (Measurement, Usage) {
	if a := l.accounts[node]; a != nil {
		return a.measured, a.usage
	}
	return Measurement{}, Usage{}
}

// UnplacedMirrors returns the shares of that kind, ordered by volume. No Balance includes them.
func (l *Ledger) UnplacedMirrors() []Share {
	var shares []Share
	for _, id := range slices.Sorted(maps.Keys(l.unplaced)) {
		shares = append(shares, l.unplaced[id])
	}
	return shares
}

// An account is the ledger of one node.
type account struct {
	shares   map[string][]Share // by volume ID
	measured Measurement
	usage    Usage

	// These totals follow from the fields above; see sum.
	owned       int64 // the shares of directories and primaries
	promised    int64 // see Balance.Promised
	unallocated int64 // the part of the images' shares that the measurement does not show
	incoming    int64 // the shares of replicas
}

func (a *account) sum() {
	a.owned = 0
	a.promised = 0
	a.unallocated = 0
	a.incoming = 0

	for id, shares := range a.shares {
		for _, share := range shares {
			if share.Kind == Directory || share.Kind == Primary {
				a.owned += share.Bytes
			}

			switch share.Kind {
			case Directory:
				a.promised += max(0, share.Bytes-a.usage.Volumes[id])
			case Replica:
				a.incoming += share.Bytes
			default:
				a.unallocated += max(0, share.Bytes-a.measured.Images[id])
			}
		}
	}
}

// settledImages estimates Measurement.Images.
func (a *account) settledImages() map[string]int64 {
	images := map[string]int64{}
	for id, shares := range a.shares {
		for _, share := range shares {
			if share.Settled {
				images[id] = share.Bytes
			}
		}
	}
	return images
}

func (a *account) balance(allocatable int64) Balance {
	free := a.measured.Free
	var kept int64
	switch {
	case a.measured.Source == unmeasured && allocatable == 0:
		return Balance{Free: Unlimited, ForDirectories: Unlimited, ForData: Unlimited}
	case a.measured.Source == unmeasured:
		free = allocatable // which excludes the headroom
	case a.measured.Size == 0:
		kept = headroom.ForReservations(allocatable)
	default:
		kept = headroom.ForReservations(a.measured.Size)
	}

	left := free - a.promised - a.unallocated
	b := Balance{Free: left - a.incoming - kept, Promised: a.promised, ForDirectories: left + a.usage.Deleted}
	b.ForData = free - a.unallocated - a.incoming - headroom.ForWrites(a.measured.Size)
	if allocatable > 0 {
		b.ForDirectories = min(b.ForDirectories, allocatable-a.owned)
	}
	return b
}
