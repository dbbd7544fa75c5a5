package state

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Applying a Mirror's updates in order must reproduce the selected rows, identified by key and UID.
// This must hold with a small ring, across restores, and on a follower's store. The Mirror must
// signal every change and never report a row twice.
func TestMirrorReportsEveryChange(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		ring := RingBytes(rapid.SampledFrom([]int{0, 400, 16 << 20}).Draw(t, "ring"))
		source := checked(t, ring)
		selectors := someSelectors.Draw(t, "selectors")
		s := source
		if rapid.Bool().Draw(t, "mirror a follower") {
			s = checked(t, ring)
		}
		m := s.Mirror(selectors...)
		defer m.Close()
		seen := map[string]*Row{}
		id := func(row *Row) string { return row.Key.String() + " " + row.UID }
		var saved []byte
		for round := range rapid.IntRange(1, 12).Draw(t, "rounds") {
			switch event := rapid.IntRange(0, 5).Draw(t, "event"); {
			case event == 0:
				saved = dump(t, source)
			case event == 1 && saved != nil && source.StoreID() != "":
				if err := source.Restore(bytes.NewReader(saved)); err != nil {
					t.Fatal(err)
				}
				source.ApplyEntry(source.Index()+1, &logv1.Entry{Epoch: freshEpoch()})
			case event == 2: // a different object reuses a key
				op := put(someKey.Draw(t, "key"), "", "node=n1")
				op.GetPut().Uid = fmt.Sprint("another ", round)
				_ = source.Apply(source.Index()+1, txn(op))
			default:
				fill(t, source, 8)
			}
			if s != source {
				followFor(t, s, source, selectors, 0)
			}
			woken := round == 0
			select {
			case <-m.C():
				woken = true
			default:
			}
			removed, changed := m.Update()
			if !woken && len(removed)+len(changed) > 0 {
				t.Fatalf("no signal, but %q were removed and %q changed", keys(removed), keys(changed))
			}
			for _, row := range removed {
				if seen[id(row)] != row {
					t.Fatalf("%s was removed but never reported as present", id(row))
				}
				delete(seen, id(row))
			}
			for _, row := range changed {
				if seen[id(row)] == row {
					t.Fatalf("%s was reported twice", id(row))
				}
				seen[id(row)] = row
			}
			want := map[string]*Row{}
			for _, row := range s.List(AllKinds, "", "") {
				if matchesAny(selectors, row) {
					want[id(row)] = row
				}
			}
			if !maps.Equal(seen, want) || len(slices.Collect(m.Rows())) != len(want) {
				t.Fatalf("updates give %q, Rows gives %q, want %q", slices.Sorted(maps.Keys(seen)), keys(slices.Collect(m.Rows())), slices.Sorted(maps.Keys(want)))
			}
		}
	})
}
