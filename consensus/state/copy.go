package state

import (
	"bytes"
	"slices"
)

// ApplyBatch applies b and reports whether any row or the store ID changed. b must be a complete
// step (see Whole) of the stream that the store follows. The store shares the rows with the sender.
//
// A Reset updates only the rows that differ, so that watchers are not woken for unchanged rows. All
// watchers are woken if the store ID changes or the index decreases.
func (s *Store) ApplyBatch(b Batch) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed := false
	if b.StoreID != s.storeID || b.Index < s.index {
		changed = b.StoreID != s.storeID
		s.storeID = b.StoreID
		s.index = b.Index
		s.ring.reset(b.Index)
		s.newGeneration()
	}
	if b.Reset {
		keep := make(map[Key]struct{}, len(b.Puts))
		for _, row := range b.Puts {
			keep[row.Key] = struct{}{}
		}
		for _, row := range s.collect(Selector{Kind: AllKinds}) {
			if _, ok := keep[row.Key]; !ok {
				s.delete(b.Index, row.Key)
				changed = true
			}
		}
	}
	for _, key := range b.Deletes {
		if s.row(key) != nil {
			s.delete(b.Index, key)
			changed = true
		}
	}
	for _, row := range b.Puts {
		if equalRows(s.row(row.Key), row) {
			continue
		}
		s.put(b.Index, row)
		changed = true
	}
	s.advance(b.Index)
	return changed
}

// equalRows reports whether two rows are equal. Comparing versions is not enough, because they are
// not comparable across store IDs.
func equalRows(a, b *Row) bool {
	return a == b || a != nil && a.Version == b.Version && a.UID == b.UID &&
		slices.Equal(a.Index, b.Index) && bytes.Equal(a.Body, b.Body)
}
