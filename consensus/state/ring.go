package state

import (
	"slices"
	"sort"
)

// change is an object before and after an entry; either may be nil. Both are kept so that a row
// that stops matching a selector can be sent as a delete.
type change struct {
	index    uint64
	old, row *Row
}

// ring is a size-limited buffer of recent changes, oldest first. Positions start at 1 and are never
// reused.
type ring struct {
	changes  []change
	head     int    // changes[:head] have been evicted
	first    uint64 // position of changes[head]
	floor    uint64 // all changes after this index are present
	bytes    int    // approximate size of the rows that only the ring keeps alive
	max      int
	sinceLap int    // bytes pushed since the last lap
	laps     uint64 // number of laps so far
}

func newRing(maxBytes int) ring {
	return ring{first: 1, max: maxBytes}
}

// cost returns the memory that the change keeps alive. It counts only the old row, because the new
// row is either still in the store or counted as the old row of a later change.
func (c change) cost() int {
	n := 64
	if c.old != nil {
		n += c.old.size()
	}
	return n
}

// push adds a change and returns its position.
func (r *ring) push(c change) uint64 {
	at := r.next()
	r.changes = append(r.changes, c)
	r.bytes += c.cost()
	r.sinceLap += c.cost()
	for r.bytes > r.max && r.head < len(r.changes) {
		r.evict()
	}
	return at
}

func (r *ring) evict() {
	c := r.changes[r.head]
	r.changes[r.head] = change{}
	r.head++
	r.first++
	r.floor = c.index
	r.bytes -= c.cost()
	if r.head > 64 && r.head > len(r.changes)/2 {
		n := copy(r.changes, r.changes[r.head:])
		clear(r.changes[n:])
		r.changes = r.changes[:n]
		r.head = 0
	}
}

// forget evicts the changes before index and reports whether there were any. That counts as a lap.
func (r *ring) forget(index uint64) bool {
	first := r.first
	for r.head < len(r.changes) && r.changes[r.head].index < index {
		r.evict()
	}
	if r.first == first {
		return false
	}
	r.changes = slices.Clone(r.changes[r.head:]) // release the capacity left by a burst
	r.head = 0
	r.laps++
	return true
}

// next returns the position of the next change.
func (r *ring) next() uint64 {
	return r.first + uint64(len(r.changes)-r.head)
}

// from returns the changes starting at a position, which must not be before first.
func (r *ring) from(at uint64) []change {
	return r.changes[r.head+int(at-r.first):]
}

// after returns the position of the first change after index.
func (r *ring) after(index uint64) uint64 {
	kept := r.changes[r.head:]
	return r.first + uint64(sort.Search(len(kept), func(i int) bool { return kept[i].index > index }))
}

// reset discards all changes. The next change comes after index.
func (r *ring) reset(index uint64) {
	r.first = r.next()
	r.changes = nil
	r.head = 0
	r.bytes = 0
	r.sinceLap = 0
	r.floor = index
}

// lap reports whether another quarter of the ring's capacity has been pushed since it last returned
// true. Followers with no matching changes must then advance, or their positions would be evicted
// from the ring.
func (r *ring) lap() bool {
	if r.sinceLap < r.max/4 {
		return false
	}
	r.sinceLap = 0
	r.laps++
	return true
}
