package state

import (
	"errors"
	"fmt"
	"slices"
)

// ErrCompacted means that the ring no longer holds the changes that a read needs.
var ErrCompacted = errors.New("the requested history has been compacted")

// stepChanges is the number of changes after which a Step ends at the next entry boundary. It
// limits the rows that a slow reader keeps alive.
const stepChanges = 128

// A Change is the net effect of one log entry on one key. Old is nil if the entry created the row,
// and New is nil if the entry deleted it.
type Change struct {
	Index    uint64
	Old, New *Row
}

// A Step is a part of the history. It consists of whole entries.
type Step struct {
	Changes []Change // in log order
	Index   uint64   // the reader has now received all changes up to this index
	// Lapped reports that the ring has discarded, or will soon discard, the indexes of earlier
	// steps. A reader that may have to resume must record Index even if there are no changes.
	Lapped bool
}

// A Cursor reads changes in log order. Unlike Follow, it neither merges the changes of different
// entries nor falls back to a snapshot. It has a single reader. Close it after use.
type Cursor struct {
	watch      *Watch
	from       uint64
	generation uint64
	laps       uint64
}

// Changes returns a Cursor for the changes that the entry at index from, and all later entries,
// make to rows that match any of the selectors before or after the change. It returns ErrCompacted
// if some of these changes have been discarded.
func (s *Store) Changes(from uint64, selectors ...Selector) (*Cursor, error) {
	w := s.watch(selectors, true)
	s.mu.RLock()
	c := &Cursor{watch: w, from: from, generation: s.generation, laps: s.ring.laps}
	compacted := from <= s.ring.floor
	if !compacted {
		w.pending = 0
		if at := s.ring.after(from - 1); at < s.ring.next() {
			w.mark(at, false)
		}
	}
	s.mu.RUnlock()
	if compacted {
		w.Close()
		return nil, ErrCompacted
	}
	return c, nil
}

// C returns a channel that is signaled when Next may have something to return. See [Watch.C].
func (c *Cursor) C() <-chan struct{} { return c.watch.C() }

// Close stops the cursor.
func (c *Cursor) Close() { c.watch.Close() }

// Next returns the next unread changes, if any, without blocking. It returns ErrCompacted if an
// unread change has been discarded or the store has been restored from a snapshot. The cursor is
// then unusable.
func (c *Cursor) Next() (Step, error) {
	s := c.watch.store
	s.mu.RLock()
	defer s.mu.RUnlock()
	at := c.watch.pending
	if c.generation != s.generation || at != 0 && at < s.ring.first {
		return Step{}, ErrCompacted
	}
	step := Step{Index: s.index, Lapped: c.laps != s.ring.laps}
	c.watch.pending = 0
	c.laps = s.ring.laps
	if at == 0 {
		return step, nil
	}
	for rest := s.ring.from(at); len(rest) > 0; {
		index := rest[0].index
		if len(step.Changes) >= stepChanges {
			step.Index = index - 1
			c.watch.mark(at, false)
			break
		}
		n := 1
		for n < len(rest) && rest[n].index == index {
			n++
		}
		if index >= c.from {
			step.Changes = appendNet(step.Changes, rest[:n], c.watch.selectors)
		}
		rest = rest[n:]
		at += uint64(n)
	}
	return step, nil
}

// appendNet appends the net changes of one entry. An entry may write a key several times, but all
// these rows have the same version, so only the last one may become visible.
func appendNet(out []Change, entry []change, selectors []Selector) []Change {
	first := len(out)
	var positions map[Key]int
	for _, c := range entry {
		if !matchesAny(selectors, c.old) && !matchesAny(selectors, c.row) {
			continue
		}
		if i, seen := positions[c.key()]; seen {
			out[i].New = c.row
			continue
		}
		if len(entry) > 1 {
			if positions == nil {
				positions = map[Key]int{}
			}
			positions[c.key()] = len(out)
		}
		out = append(out, Change{Index: c.index, Old: c.old, New: c.row})
	}
	net := slices.DeleteFunc(out[first:], func(c Change) bool {
		return !matchesAny(selectors, c.Old) && !matchesAny(selectors, c.New)
	})
	return out[:first+len(net)]
}

// ListAt returns the rows that matched any of the selectors after the entry at index was applied,
// in no particular order. It returns ErrCompacted if the ring no longer reaches back to index.
func (s *Store) ListAt(index uint64, selectors ...Selector) ([]*Row, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	switch {
	case index > s.index:
		return nil, fmt.Errorf("entry %d has not been applied; the last entry is %d", index, s.index)
	case index < s.ring.floor:
		return nil, ErrCompacted
	}
	rows := slices.DeleteFunc(s.collect(selectors...), func(r *Row) bool { return r.Version > index })
	for _, c := range s.ring.from(s.ring.after(index)) {
		// Only the first change of a key after index replaces a row that is old enough.
		if matchesAny(selectors, c.old) && c.old.Version <= index {
			rows = append(rows, c.old)
		}
	}
	s.guard.check(rows...)
	return rows, nil
}

// Forget discards the changes of the entries before index, to release the memory of their rows.
// The store reads no clock, so its owner decides when changes are too old.
func (s *Store) Forget(index uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ring.forget(index) {
		s.watches.lap()
	}
}
