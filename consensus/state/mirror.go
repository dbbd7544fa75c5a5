package state

import (
	"iter"
	"maps"
	"slices"
)

// Mirror keeps the rows that match some selectors and reports which of them changed, so that its
// single reader need not rescan all rows on every change. Close it after use.
type Mirror struct {
	stream stream
	rows   map[Key]*Row
}

// Mirror returns a Mirror for the selectors. It is empty until its first Update.
func (s *Store) Mirror(selectors ...Selector) *Mirror {
	return &Mirror{stream: stream{store: s, watch: s.watch(selectors, true)}, rows: map[Key]*Row{}}
}

// C returns a channel that is signaled when Update may have changes to return. See [Watch.C].
func (m *Mirror) C() <-chan struct{} { return m.stream.watch.C() }

// Close stops the mirror.
func (m *Mirror) Close() { m.stream.watch.Close() }

// Update catches up with the store. It returns the last seen versions of the rows that were
// removed, and the rows that are new or changed. The latter are sorted by key. If an object was
// replaced by another with the same key, the old one is in removed and the new one in put.
func (m *Mirror) Update() (removed, put []*Row) {
	b, _ := m.stream.step()
	before := m.rows
	if b.Reset {
		m.rows = make(map[Key]*Row, len(b.Puts))
	}
	for _, row := range b.Puts {
		old := before[row.Key]
		if old != nil && old.UID != row.UID {
			removed = append(removed, old)
		}

		m.rows[row.Key] = row
		if old != row {
			put = append(put, row)
		}
	}
	if b.Reset {
		for key, old := range before {
			if m.rows[key] == nil {
				removed = append(removed, old)
			}
		}
	}
	for _, key := range b.Deletes {
		if old := m.rows[key]; old != nil {
			removed = append(removed, old)
			delete(m.rows, key)
		}
	}
	slices.SortFunc(put, func(a, b *Row) int { return a.Key.Compare(b.Key) })
	return removed, put
}

// Rows yields all rows as of the last Update, in no particular order.
func (m *Mirror) Rows() iter.Seq[*Row] { return maps.Values(m.rows) }
