package state

import (
	"fmt"
	"math"
	"slices"

	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Apply atomically applies txn as the entry at index, and takes ownership of txn's data. It returns
// a *ConflictError, and changes no rows, if a precondition fails. The result depends only on the
// arguments and the rows, because every replica must compute the same rows and the same result
// whenever it replays the log.
//
// Apply panics if index is not greater than the previous one, or if txn contains an unknown
// operation.
func (s *Store) Apply(index uint64, txn *logv1.Txn) error {
	return s.ApplyEntry(index, &logv1.Entry{Txns: []*logv1.Txn{txn}})[0]
}

// ApplyEntry applies the transactions of one log entry in order, each atomically, and returns nil
// or a *ConflictError for each. Readers and followers see either the whole entry or none of it. See
// Apply.
func (s *Store) ApplyEntry(index uint64, entry *logv1.Entry) []error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if index <= s.index {
		panic(fmt.Sprintf("log entry %d applied after entry %d", index, s.index))
	}
	if epoch := entry.GetEpoch(); epoch != "" && epoch != s.storeID {
		s.storeID = epoch
		s.newGeneration()
	}
	errs := make([]error, len(entry.GetTxns()))
	for i, txn := range entry.GetTxns() {
		errs[i] = s.applyTxn(index, txn)
	}
	s.advance(index)
	return errs
}

func (s *Store) applyTxn(index uint64, txn *logv1.Txn) error {
	for _, op := range txn.GetOps() {
		if op.Expect == nil {
			continue
		}
		key := KeyOf(op.GetKey())
		if version := s.version(key); version != op.GetExpect() {
			return &ConflictError{Key: key, Have: version, Want: op.GetExpect()}
		}
	}
	for _, op := range txn.GetOps() {
		key := KeyOf(op.GetKey())
		switch {
		case op.GetPut() != nil:
			s.put(index, s.newRow(index, key, op.GetPut()))
		case op.GetDelete():
			s.delete(index, key)
		case op.GetCheck():
		default:
			// Skipping an unknown operation would make this replica silently diverge.
			panic(fmt.Sprintf("log entry %d contains an unknown operation: upgrade this agent", index))
		}
	}
	return nil
}

func (s *Store) version(key Key) uint64 {
	if row := s.row(key); row != nil {
		return row.Version
	}
	return 0
}

// newRow builds a row that takes ownership of o's data. To save memory, rows of the same kind share
// one Kind string.
func (s *Store) newRow(index uint64, key Key, o *logv1.Object) *Row {
	if t := s.tables[key.Kind]; t != nil {
		key.Kind = t.kind
		if old := t.get(key.Namespace, key.Name); old != nil {
			key = old.Key
			if slices.Equal(old.Index, o.GetIndex()) {
				o.Index = old.Index
			}
		}
	}
	return &Row{Key: key, UID: o.GetUid(), Version: index, Index: o.GetIndex(), Body: o.GetBody()}
}

func (s *Store) put(index uint64, row *Row) {
	t := s.tables[row.Key.Kind]
	if t == nil {
		t = newTable(row.Key.Kind)
		s.tables[row.Key.Kind] = t
	}
	s.changed(index, t.put(row), row)
}

func (s *Store) delete(index uint64, key Key) {
	if old := s.tables[key.Kind].delete(key.Namespace, key.Name); old != nil {
		s.changed(index, old, nil)
	}
}

// changed records a change to one object and notifies its watchers. Either row may be nil.
func (s *Store) changed(index uint64, old, row *Row) {
	s.guard.replaced(old, row)
	at := s.ring.push(change{index: index, old: old, row: row})
	s.watches.notify(at, old, row)
}

// advance sets the store's index after an entry has been applied.
func (s *Store) advance(index uint64) {
	s.index = index
	if s.ring.lap() {
		s.watches.lap()
	}
	s.releaseWaits(index)
}

// newGeneration forces every stream to restart with a snapshot. It is called when the store's
// history is replaced, so that followers can no longer catch up by applying changes.
func (s *Store) newGeneration() {
	s.generation++
	s.watches.all()
	s.releaseWaits(math.MaxUint64)
}
