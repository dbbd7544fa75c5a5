package state

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/testtier"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Who heeds what a Mirror tells has the rows of its selectors, by their uids: through short rings and
// restores, on a follower's copy too. It is woken for every change, and told of no row that it has.
func TestAMirrorTellsEveryDifference(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		ring := RingBytes(rapid.SampledFrom([]int{0, 400, 16 << 20}).Draw(t, "ring"))
		source, selectors := checked(t, ring), someSelectors.Draw(t, "selectors")
		s := source
		if rapid.Bool().Draw(t, "of a copy") {
			s = checked(t, ring)
		}
		m := s.Mirror(selectors...)
		defer m.Close()
		have := map[string]*Row{}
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
			case event == 2: // another object takes a key
				op := put(someKey.Draw(t, "key"), "", "node=n1")
				op.GetPut().Uid = fmt.Sprint("another ", round)
				_ = source.Apply(source.Index()+1, txn(op))
			default:
				fill(t, source, 8)
			}
			if s != source {
				stay(t, s, source, selectors, 0)
			}
			woken := round == 0
			select {
			case <-m.C():
				woken = true
			default:
			}
			gone, changed := m.Update()
			if !woken && len(gone)+len(changed) > 0 {
				t.Fatalf("no signal, though %q went and %q changed", keys(gone), keys(changed))
			}
			for _, row := range gone {
				if have[id(row)] != row {
					t.Fatalf("%s is gone, and was not told so before", id(row))
				}
				delete(have, id(row))
			}
			for _, row := range changed {
				if have[id(row)] == row {
					t.Fatalf("%s is told twice", id(row))
				}
				have[id(row)] = row
			}
			want := map[string]*Row{}
			for _, row := range s.List(AllKinds, "", "") {
				if matchesAny(selectors, row) {
					want[id(row)] = row
				}
			}
			if !maps.Equal(have, want) || len(slices.Collect(m.Rows())) != len(want) {
				t.Fatalf("told %q, holds %q, want %q", slices.Sorted(maps.Keys(have)), keys(slices.Collect(m.Rows())), slices.Sorted(maps.Keys(want)))
			}
		}
	})
}
