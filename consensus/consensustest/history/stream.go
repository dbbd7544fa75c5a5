package history

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"sync"

	"github.com/skein-dev/skein/consensus/state"
)

// Stream checks the batches that one follower receives, across reconnections. Within a connection,
// the index must increase and every change must be new. A resumed connection must start where the
// last one ended, or with a Reset. Only a Reset may move the index backward. Stream maintains the
// rows that the follower would have.
type Stream struct {
	rows    map[state.Key]*state.Row
	index   uint64
	epoch   string
	started bool
	agreed  *Agreement
	name    string
}

// NewStream returns an empty stream. If agreed is not nil, Observe uses it to compare the stream's
// rows with those of other streams.
func NewStream(name string, agreed *Agreement) *Stream {
	return &Stream{name: name, rows: map[state.Key]*state.Row{}, agreed: agreed}
}

// Begin sets the rows that the follower already has as of the given index and store ID, and the
// Agreement to use from now on.
func (s *Stream) Begin(rows []*state.Row, index uint64, epoch string, agreed *Agreement) {
	s.index = index
	s.epoch = epoch
	s.started = false
	s.agreed = agreed
	clear(s.rows)
	for _, row := range rows {
		s.rows[row.Key] = row
	}
}

// Resume records that the follower reconnected at its current position.
func (s *Stream) Resume() { s.started = false }

// Observe applies one complete step and returns any violations.
func (s *Stream) Observe(b state.Batch) error {
	first := !s.started
	s.started = true
	var problems []error
	addProblem := func(format string, args ...any) {
		problems = append(problems, fmt.Errorf(s.name+" at "+fmt.Sprint(b.Index)+" after "+fmt.Sprint(s.index)+": "+format, args...))
	}
	switch {
	case b.Reset:
		clear(s.rows)
	case b.More:
		addProblem("incomplete step")
	case first && s.index == 0:
		addProblem("missing initial snapshot")
	case b.StoreID != s.epoch:
		addProblem("store ID changed from %q to %q without a reset", s.epoch, b.StoreID)
	case b.Index < s.index:
		addProblem("index decreased without a reset")
	case !first && b.Index == s.index:
		addProblem("same index sent twice")
	}
	for _, key := range b.Deletes {
		if _, ok := s.rows[key]; !ok {
			addProblem("%s was deleted but did not exist", key)
		}
		delete(s.rows, key)
	}
	for _, row := range b.Puts {
		old := s.rows[row.Key]
		switch {
		case row.Version > b.Index:
			addProblem("%s has version %d", row.Key, row.Version)
		case !b.Reset && row.Version <= s.index:
			addProblem("%s at version %d was sent late", row.Key, row.Version)
		case old != nil && old.Version >= row.Version:
			addProblem("%s went from version %d to %d", row.Key, old.Version, row.Version)
		}
		s.rows[row.Key] = row
	}
	s.index = b.Index
	s.epoch = b.StoreID
	if s.agreed != nil {
		problems = append(problems, s.agreed.Compare(s.name, s.epoch, s.index, s.rows))
	}
	return errors.Join(problems...)
}

// Equal returns nil if the follower's rows match rows, the final contents of the store.
func (s *Stream) Equal(rows []*state.Row) error {
	want := map[state.Key]*state.Row{}
	for _, row := range rows {
		want[row.Key] = row
	}
	var problems []error
	for _, key := range slices.SortedFunc(maps.Keys(want), state.Key.Compare) {
		got, ok := s.rows[key]
		if !ok {
			problems = append(problems, fmt.Errorf("%s never received %s", s.name, key))
		} else if w := want[key]; got.Version != w.Version || !bytes.Equal(got.Body, w.Body) {
			problems = append(problems, fmt.Errorf("%s has %s at version %d, want %d", s.name, key, got.Version, w.Version))
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(s.rows), state.Key.Compare) {
		if _, ok := want[key]; !ok {
			problems = append(problems, fmt.Errorf("%s still has %s", s.name, key))
		}
	}
	return errors.Join(problems...)
}

// Agreement checks that stores and followers have the same rows at the same store ID and index. It
// is safe for concurrent use.
type Agreement struct {
	mu   sync.Mutex
	seen map[position]observation
}

type position struct {
	epoch string
	index uint64
}

type observation struct {
	sum  uint64
	name string
}

// NewAgreement returns an empty Agreement.
func NewAgreement() *Agreement { return &Agreement{seen: map[position]observation{}} }

// Compare returns an error if different rows were reported for the same store ID and index.
func (a *Agreement) Compare(name, epoch string, index uint64, rows map[state.Key]*state.Row) error {
	sum := uint64(0)
	for _, row := range rows { // the sum is independent of order
		h := fnv.New64a()
		fmt.Fprintf(h, "%q %q %q %d %q", row.Key.Kind, row.Key.Namespace, row.Key.Name, row.Version, row.Body)
		sum += h.Sum64() | 1
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	at := position{epoch, index}
	prev, ok := a.seen[at]
	if !ok {
		a.seen[at] = observation{sum, name}
		return nil
	}
	if prev.sum != sum {
		return fmt.Errorf("%s and %s differ at index %d", cmp.Or(name, "unnamed follower"), prev.name, index)
	}
	return nil
}

// Len returns the number of distinct positions seen.
func (a *Agreement) Len() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.seen)
}
