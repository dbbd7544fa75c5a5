package state

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func applyOps(t *testing.T, s *Store, ops ...*logv1.Op) {
	t.Helper()
	if err := s.Apply(s.Index()+1, txn(ops...)); err != nil {
		t.Fatal(err)
	}
}

func openCursor(t *testing.T, s *Store, from uint64, selectors ...Selector) *Cursor {
	t.Helper()
	c, err := s.Changes(from, selectors...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func byKey(rows []*Row) map[Key]*Row {
	out := map[Key]*Row{}
	for _, row := range rows {
		out[row.Key] = row
	}
	return out
}

// Random entries write keys repeatedly and move rows in and out of the selector. ListAt must
// reproduce each earlier state, and the changes must lead from any of them through all later ones.
func TestHistoryReproducesEveryState(t *testing.T) {
	t.Parallel()
	const entries = 400
	random := rand.New(rand.NewPCG(1, 2))
	s := checked(t)
	selector := Selector{Kind: "Pod", Index: "node=0"}
	states := []map[Key]*Row{{}}
	for range entries {
		var ops []*logv1.Op
		for range 1 + random.IntN(4) {
			key := pod(fmt.Sprint(random.IntN(5)))
			if random.IntN(4) == 0 {
				ops = append(ops, del(key))
			} else {
				ops = append(ops, put(key, fmt.Sprint(random.Int()), fmt.Sprint("node=", random.IntN(2))))
			}
		}
		applyOps(t, s, ops...)
		states = append(states, byKey(s.List(selector.Kind, "", selector.Index)))
	}
	for index := uint64(0); index < entries; index += 7 {
		rows, err := s.ListAt(index, selector)
		got := byKey(rows)
		if err != nil || len(got) != len(rows) || !maps.Equal(got, states[index]) {
			t.Fatalf("ListAt(%d) = %v, %v; want %v", index, keys(rows), err, states[index])
		}
		cursor := openCursor(t, s, index+1, selector)
		for at := index; at < entries; {
			step, err := cursor.Next()
			if err != nil || step.Index <= at || len(step.Changes) > stepChanges+4 {
				t.Fatalf("Next after %d = %d changes up to %d, %v", at, len(step.Changes), step.Index, err)
			}
			for ; at < step.Index; at++ {
				for ; len(step.Changes) > 0 && step.Changes[0].Index == at+1; step.Changes = step.Changes[1:] {
					c := step.Changes[0]
					if selector.Matches(c.Old) {
						if c.Old != states[at][c.Old.Key] {
							t.Fatalf("entry %d has the wrong old row %v", c.Index, c.Old)
						}
						delete(got, c.Old.Key)
					}
					if selector.Matches(c.New) {
						got[c.New.Key] = c.New
					}
				}
				if !maps.Equal(got, states[at+1]) {
					t.Fatalf("the changes from %d to %d lead to the wrong state", index, at+1)
				}
			}
		}
	}
}

func TestCursorFailsInsteadOfSkipping(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(*testing.T, *Store){
		"full ring": func(t *testing.T, s *Store) {
			for range 100 {
				applyOps(t, s, put(pod("a"), "x"))
			}
		},
		"Forget": func(_ *testing.T, s *Store) { s.Forget(s.Index()) },
		"restore": func(t *testing.T, s *Store) {
			if err := s.Restore(bytes.NewReader(dump(t, s))); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := checked(t, RingBytes(4<<10))
			cursor := openCursor(t, s, 1, Selector{Kind: "Pod"})
			applyOps(t, s, put(pod("a"), "1"))
			applyOps(t, s, put(pod("a"), "2"))
			lose(t, s)
			_, nextErr := cursor.Next()
			_, openErr := s.Changes(1, Selector{Kind: "Pod"})
			_, listErr := s.ListAt(0, Selector{Kind: "Pod"})
			for _, err := range []error{nextErr, openErr, listErr} {
				if !errors.Is(err, ErrCompacted) {
					t.Errorf("Next, Changes and ListAt returned %v, %v and %v; want ErrCompacted", nextErr, openErr, listErr)
				}
			}
		})
	}
}

func TestQuietCursorOutlivesTheRing(t *testing.T) {
	t.Parallel()
	s := checked(t, RingBytes(4<<10))
	cursor := openCursor(t, s, 1, Selector{Kind: "Node"})
	for range 100 {
		applyOps(t, s, put(pod("a"), "x"))
	}
	select {
	case <-cursor.C():
	default:
		t.Error("laps of the ring did not signal the cursor")
	}
	step, err := cursor.Next()
	if diff := cmp.Diff(Step{Index: 100, Lapped: true}, step); err != nil || diff != "" {
		t.Errorf("Next failed with %v or differs (-want +got):\n%s", err, diff)
	}
	applyOps(t, s, put(Key{Kind: "Node", Name: "n1"}, "x"))
	step, err = cursor.Next()
	if err != nil || step.Lapped || !slices.ContainsFunc(step.Changes, func(c Change) bool { return c.Index == 101 }) {
		t.Errorf("Next = %+v, %v; want the change of entry 101", step, err)
	}
}
