package state

import (
	"iter"
	"maps"
	"slices"
)

// A Mirror holds the rows of some selectors and tells which have changed, so that its one reader
// does work for a change, and not for each row at every change. Close it after use.
type Mirror struct {
	stream stream
	rows   map[Key]*Row
}

// Mirror returns one that is empty until its first Update.
func (s *Store) Mirror(selectors ...Selector) *Mirror {
	return &Mirror{stream: stream{store: s, watch: s.watch(selectors, true)}, rows: map[Key]*Row{}}
}

// C delivers a signal when Update may have something to tell, as that of a [Watch] does.
func (m *Mirror) C() <-chan struct{} { return m.stream.watch.C() }

// Close ends the mirror.
func (m *Mirror) Close() { m.stream.watch.Close() }

// Update catches up with the store. It returns the rows that have left, as they were last seen, and
// those that are new or changed, in the order of their keys. An object in the place of another with
// its key is in put, and the other in gone.
func (m *Mirror) Update() (gone, put []*Row) {
	b, _ := m.stream.step()
	before := m.rows
	if b.Reset {
		m.rows = make(map[Key]*Row, len(b.Puts))
	}
	for _, row := range b.Puts {
		old := before[row.Key]
		if old != nil && old.UID != row.UID {
			gone = append(gone, old)
		}
		if m.rows[row.Key] = row; old != row {
			put = append(put, row)
		}
	}
	if b.Reset {
		for key, old := range before {
			if m.rows[key] == nil {
				gone = append(gone, old)
			}
		}
	}
	for _, key := range b.Deletes {
		if old := m.rows[key]; old != nil {
			gone = append(gone, old)
			delete(m.rows, key)
		}
	}
	slices.SortFunc(put, func(a, b *Row) int { return a.Key.Compare(b.Key) })
	return gone, put
}

// Rows yields all rows as of the last Update, in no order.
func (m *Mirror) Rows() iter.Seq[*Row] { return maps.Values(m.rows) }
