package state

import (
	"context"
	"iter"
	"time"
)

// partBytes limits the size of the rows in one Batch. A single row may exceed it.
const partBytes = 256 << 10

// Batch is all or part of one step of a stream. A step advances the follower to a new index. It
// holds the rows that match the selectors, and the keys of rows that no longer match. Batches with
// the same Index form one step. While More is set, the step is incomplete and must not be made
// visible.
type Batch struct {
	Index   uint64 // the stream is complete up to here once More is false
	StoreID string // the store ID that Index belongs to
	Reset   bool   // the step is a snapshot that replaces all rows; set on its first batch
	More    bool   // the step continues in the next batch
	Puts    []*Row // unordered
	Deletes []Key
}

// Follow streams the rows that match any of the selectors. The follower passes its position: the
// last index that it received (since) and the store ID that the index belongs to (epoch). The
// stream starts with the changes after since, and then sends each further change. It starts with a
// snapshot (Reset) instead if since is 0, the store ID differs, or the changes are no longer in the
// ring. Changes to one object are coalesced if the consumer falls behind.
//
// The first step is sent immediately, even if it is empty, to notify the follower that it is
// up to date. Later steps may be empty too. If since is ahead of this store, or the follower has a
// store ID and this store has none yet, the stream starts once the store has caught up.
//
// When ctx is done, the stream ends with the context's cause as the error.
func (s *Store) Follow(ctx context.Context, since uint64, epoch string, selectors []Selector) iter.Seq2[Batch, error] {
	return s.FollowLate(ctx, since, epoch, selectors, func() <-chan time.Time { return immediately })
}

// immediately is a channel that is always ready.
var immediately = func() chan time.Time { c := make(chan time.Time); close(c); return c }()

// FollowLate is like Follow, but delays changes that match only Late selectors. When such a change
// occurs, FollowLate calls late. It sends the change once the channel that late returned is ready,
// or earlier if a regular change must be sent. Each step is still complete up to its Index.
func (s *Store) FollowLate(ctx context.Context, since uint64, epoch string, selectors []Selector, late func() <-chan time.Time) iter.Seq2[Batch, error] {
	return func(yield func(Batch, error) bool) {
		f := &stream{store: s, watch: s.watch(selectors, true)}
		defer f.watch.Close()
		if err := f.resume(ctx, since, epoch); err != nil {
			yield(Batch{}, err)
			return
		}
		for {
			if b, send := f.step(); send && !sendParts(ctx, b, yield) {
				return
			}
			if !f.await(ctx, late) {
				yield(Batch{}, context.Cause(ctx))
				return
			}
		}
	}
}

// await blocks until there are changes to send. It returns false if ctx is done.
func (f *stream) await(ctx context.Context, late func() <-chan time.Time) bool {
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return false
		case <-f.watch.C():
			return true
		case <-f.watch.late:
			if due == nil {
				due = late()
			}
		case <-due:
			return true
		}
	}
}

// sendParts yields b in parts and reports whether the consumer wants more.
func sendParts(ctx context.Context, b Batch, yield func(Batch, error) bool) bool {
	for part := range b.parts() {
		if ctx.Err() != nil {
			return true // the caller reports the error
		}
		if !yield(part, nil) {
			return false
		}
	}
	return true
}

// stream is the position of one follower.
type stream struct {
	store      *Store
	watch      *Watch
	generation uint64 // store generation in which the position at is valid
	index      uint64 // last index sent
	at         uint64 // ring position of the first unsent change; 0 means send a snapshot
	started    bool   // the first step was taken, so the watch covers all unsent changes
}

// resume positions the stream after since, waiting for the store to catch up if necessary.
func (f *stream) resume(ctx context.Context, since uint64, epoch string) error {
	s := f.store
	for {
		s.mu.RLock()
		index := s.index
		uninitialized := s.storeID == "" && epoch != "" && since > 0 // the store has not replayed its log yet
		f.generation = s.generation
		f.at = 0
		if since > 0 && epoch == s.storeID && since >= s.ring.floor {
			f.at = s.ring.after(since)
		}
		s.mu.RUnlock()
		until := since
		switch {
		case uninitialized:
			until = index + 1
		case f.at == 0 || since <= index:
			return nil
		}
		if err := s.await(ctx, until); err != nil {
			return err
		}
	}
}

// step returns the unsent changes and advances the stream. It also reports whether to send the
// batch. A batch is sent if it is the first one, is a reset, or has a higher index than the
// previous one.
func (f *stream) step() (Batch, bool) {
	s := f.store
	s.mu.RLock()
	defer s.mu.RUnlock()
	b := Batch{Index: s.index, StoreID: s.storeID}
	at := f.at
	pending := f.watch.take()
	if f.started {
		switch {
		case pending == 0:
			at = s.ring.next() // woken by a lap, with no relevant changes
		case pending > at:
			at = pending
		}
	}
	if f.at == 0 || f.generation != s.generation || at < s.ring.first {
		b.Reset = true
		b.Puts = s.collect(f.watch.selectors...)
	} else {
		b.Puts, b.Deletes = merge(s.ring.from(at), f.watch.selectors)
	}
	s.guard.check(b.Puts...)
	send := !f.started || b.Reset || b.Index > f.index
	f.at = s.ring.next()
	f.generation = s.generation
	f.index = b.Index
	f.started = true
	return b, send
}

// merge coalesces changes into one net put or delete per object.
func merge(changes []change, selectors []Selector) (puts []*Row, deletes []Key) {
	var order []change
	positions := make(map[Key]int)
	for _, c := range changes {
		if !matchesAny(selectors, c.old) && !matchesAny(selectors, c.row) {
			continue
		}
		key := c.key()
		if i, seen := positions[key]; seen {
			order[i].row = c.row
			continue
		}
		positions[key] = len(order)
		order = append(order, c)
	}
	for _, c := range order {
		switch {
		case matchesAny(selectors, c.row):
			puts = append(puts, c.row)
		case matchesAny(selectors, c.old):
			deletes = append(deletes, c.key())
		}
	}
	return puts, deletes
}

func (c change) key() Key {
	if c.row != nil {
		return c.row.Key
	}
	return c.old.Key
}

// parts splits a step into batches of at most partBytes.
func (b Batch) parts() iter.Seq[Batch] {
	return func(yield func(Batch) bool) {
		part := Batch{Index: b.Index, StoreID: b.StoreID, Reset: b.Reset}
		size := 0
		reserve := func(n int) bool { // flushes part if n more bytes do not fit
			size += n
			if size == n || size <= partBytes {
				return true
			}
			part.More = true
			if !yield(part) {
				return false
			}
			part = Batch{Index: b.Index, StoreID: b.StoreID}
			size = n
			return true
		}
		for _, key := range b.Deletes {
			if !reserve(64 + len(key.Kind) + len(key.Namespace) + len(key.Name)) {
				return
			}
			part.Deletes = append(part.Deletes, key)
		}
		for _, row := range b.Puts {
			if !reserve(row.size()) {
				return
			}
			part.Puts = append(part.Puts, row)
		}
		yield(part)
	}
}

// Whole joins the parts of each step, so that every batch it yields is complete. A step that is cut
// off by the end of the stream is dropped.
func Whole(batches iter.Seq2[Batch, error]) iter.Seq2[Batch, error] {
	return func(yield func(Batch, error) bool) {
		var whole Batch
		for part, err := range batches {
			if err != nil {
				yield(Batch{}, err)
				return
			}
			if part.Reset {
				whole = Batch{Reset: true}
			}
			whole.Index = part.Index
			whole.StoreID = part.StoreID
			whole.Puts = append(whole.Puts, part.Puts...)
			whole.Deletes = append(whole.Deletes, part.Deletes...)
			if part.More {
				continue
			}
			if !yield(whole, nil) {
				return
			}
			whole = Batch{}
		}
	}
}
