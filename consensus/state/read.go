package state

import (
	"context"
	"slices"
)

// View is a consistent view of the store. It is valid only within the function passed to Read. That
// function must not call the Store's methods.
type View struct{ store *Store }

// Read calls fn with a consistent view of the store. Writes are blocked until fn returns, so fn
// must be fast and must not block.
func (s *Store) Read(fn func(View)) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	fn(View{store: s})
}

// Index returns the index of the last applied entry.
func (v View) Index() uint64 { return v.store.index }

// StoreID returns the ID of the log that Index refers to, or "" before the first entry.
func (v View) StoreID() string { return v.store.storeID }

// Get returns the row with the given key.
func (v View) Get(key Key) (*Row, bool) {
	row := v.store.row(key)
	v.store.guard.check(row)
	return row, row != nil
}

// List returns the rows of a kind, sorted by namespace and name. An empty namespace or index
// matches all rows. AllKinds matches every kind, and the result is then sorted by kind first.
func (v View) List(kind, namespace, index string) []*Row {
	rows := v.store.collect(Selector{Kind: kind, Namespace: namespace, Index: index})
	slices.SortFunc(rows, func(a, b *Row) int { return a.Key.Compare(b.Key) })
	v.store.guard.check(rows...)
	return rows
}

// Count returns the number of rows that List would return.
func (v View) Count(kind, namespace, index string) int {
	t := v.store.tables[kind]
	switch {
	case t == nil && kind != AllKinds:
		return 0
	case t != nil && namespace == "" && index == "":
		return len(t.rows)
	case t != nil && namespace == "":
		return len(t.index[index])
	default:
		return len(v.store.collect(Selector{Kind: kind, Namespace: namespace, Index: index}))
	}
}

// Index returns the index of the last applied entry.
func (s *Store) Index() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.index
}

// StoreID returns the random ID of the log that Index refers to, or "" before the first entry.
func (s *Store) StoreID() string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.storeID
}

// Get returns the row with the given key.
func (s *Store) Get(key Key) (row *Row, ok bool) {
	s.Read(func(v View) { row, ok = v.Get(key) })
	return row, ok
}

// List is like View.List on the current state.
func (s *Store) List(kind, namespace, index string) (rows []*Row) {
	s.mu.RLock()
	rows = s.collect(Selector{Kind: kind, Namespace: namespace, Index: index})
	s.guard.check(rows...)
	s.mu.RUnlock() // sorting needs no lock: rows are immutable
	slices.SortFunc(rows, func(a, b *Row) int { return a.Key.Compare(b.Key) })
	return rows
}

func (s *Store) row(key Key) *Row {
	return s.tables[key.Kind].get(key.Namespace, key.Name)
}

// collect returns the rows that match any of the selectors, unordered and without duplicates.
func (s *Store) collect(selectors ...Selector) []*Row {
	var rows []*Row
	for i, sel := range selectors {
		from := len(rows)
		if sel.Kind == AllKinds {
			for _, t := range s.tables {
				rows = t.collect(rows, sel.Namespace, sel.Index)
			}
		} else {
			rows = s.tables[sel.Kind].collect(rows, sel.Namespace, sel.Index)
		}
		if i > 0 {
			unique := slices.DeleteFunc(rows[from:], func(r *Row) bool { return matchesAny(selectors[:i], r) })
			rows = rows[:from+len(unique)]
		}
	}
	return rows
}

type waiter struct {
	index uint64
	done  chan struct{}
}

// Wait blocks until the entry at index has been applied. If ctx is done first, it returns the
// cause.
func (s *Store) Wait(ctx context.Context, index uint64) error {
	for s.Index() < index {
		if err := s.await(ctx, index); err != nil {
			return err
		}
	}
	return nil
}

// await blocks until the entry at index has been applied or a new generation starts.
func (s *Store) await(ctx context.Context, index uint64) error {
	s.mu.Lock()
	if s.index >= index {
		s.mu.Unlock()
		return nil
	}
	done := make(chan struct{})
	s.waits = append(s.waits, waiter{index: index, done: done})
	s.mu.Unlock()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		s.mu.Lock()
		defer s.mu.Unlock()
		s.waits = slices.DeleteFunc(s.waits, func(w waiter) bool { return w.done == done })
		return context.Cause(ctx)
	}
}

// releaseWaits wakes the waiters for entries up to index.
func (s *Store) releaseWaits(index uint64) {
	if len(s.waits) == 0 {
		return
	}
	s.waits = slices.DeleteFunc(s.waits, func(w waiter) bool {
		if w.index > index {
			return false
		}
		close(w.done)
		return true
	})
}
