// Package changes records which parts of a device were written between two snapshots, so that a
// backup can skip the other parts. The record is only in memory. It may include too much, but never
// too little.
package changes

import (
	"crypto/rand"
	"math/bits"
	"sync"
)

const (
	// minUnit is the initial resolution of a Log, in bytes. It is the block size of ext4, so a write
	// to one file does not count for its neighbours.
	minUnit = 4 << 10
	// unitsPerPage is the number of neighbouring units that share one entry of a map.
	unitsPerPage = 64
	// maxPages limits a Log to about 2 MiB. Beyond that, the Log doubles its unit.
	maxPages = 8192
)

// A Position is a point in the history of a device.
type Position struct {
	Log    string `json:"log"` // the random ID of the Log
	Number uint32 `json:"number"`
}

// A page has the number of the last Position before the latest write to each of its units, or 0.
type page [unitsPerPage]uint32

// A Log records the writes to one device. Its methods may be called concurrently.
type Log struct {
	mu    sync.Mutex
	last  Position
	unit  int64
	pages map[int64]*page
}

// NewLog returns a Log that knows the Positions of no other Log.
func NewLog() *Log {
	return &Log{last: Position{Log: rand.Text()}, unit: minUnit, pages: map[int64]*page{}}
}

// Mark returns the present Position. No write may be in progress.
func (l *Log) Mark() Position {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.last.Number++
	return l.last
}

// Record records a write of n bytes at offset off.
func (l *Log) Record(off, n int64) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for end := off + n; off < end; {
		unit := off / l.unit
		l.raise(unit, l.last.Number)
		off = (unit + 1) * l.unit

		for len(l.pages) > maxPages {
			l.coarsen()
		}
	}
}

// raise sets a unit's entry to at least number. The caller holds mu.
func (l *Log) raise(unit int64, number uint32) {
	entries := l.pages[unit/unitsPerPage]
	if entries == nil {
		entries = new(page)
		l.pages[unit/unitsPerPage] = entries
	}
	entries[unit%unitsPerPage] = max(entries[unit%unitsPerPage], number)
}

// coarsen doubles the unit. The caller holds mu.
func (l *Log) coarsen() {
	fine := l.pages
	l.pages = map[int64]*page{}
	l.unit *= 2

	for index, entries := range fine {
		for i, number := range entries {
			if number != 0 {
				l.raise((index*unitsPerPage+int64(i))/2, number)
			}
		}
	}
}

// Between returns the parts of the device that may differ between two Positions, which may be in
// either order. It returns nil unless both are from this Log.
func (l *Log) Between(a, b Position) *Set {
	l.mu.Lock()
	defer l.mu.Unlock()

	if !l.has(a) || !l.has(b) {
		return nil
	}

	// A write after both Positions hides an earlier one, so it counts too.
	since := min(a.Number, b.Number)
	set := &Set{Unit: l.unit, Pages: map[int64]uint64{}}
	for index, entries := range l.pages {
		for i, number := range entries {
			if number >= since {
				set.Pages[index] |= 1 << i
			}
		}
	}
	return set
}

// has reports whether Mark has returned a Position. The caller holds mu.
func (l *Log) has(p Position) bool {
	return p.Log == l.last.Log && 0 < p.Number && p.Number <= l.last.Number
}

// A Set is a set of parts of a device. A nil Set is the whole device.
type Set struct {
	Unit  int64            `json:"unit"`  // in bytes
	Pages map[int64]uint64 `json:"pages"` // a bit for each unit, least significant first
}

// Overlaps reports whether the set includes any of n bytes at offset off.
func (s *Set) Overlaps(off, n int64) bool {
	if s == nil || s.Unit <= 0 {
		return true
	}

	for unit := off / s.Unit; unit*s.Unit < off+n; {
		rest := s.Pages[unit/unitsPerPage] >> (unit % unitsPerPage)
		if rest != 0 {
			next := unit + int64(bits.TrailingZeros64(rest))
			return next*s.Unit < off+n
		}
		unit += unitsPerPage - unit%unitsPerPage
	}
	return false
}
