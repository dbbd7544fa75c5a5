package state

import (
	"bytes"
	"fmt"
	"sync/atomic"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Small value sets make collisions likely.
var (
	someKey = rapid.Custom(func(t *rapid.T) Key {
		return Key{
			Kind:      rapid.SampledFrom([]string{"Pod", "Node", "Event"}).Draw(t, "kind"),
			Namespace: rapid.SampledFrom([]string{"", "default", "other"}).Draw(t, "namespace"),
			Name:      rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "name"),
		}
	})
	someSelector = rapid.Custom(func(t *rapid.T) Selector {
		return Selector{
			Kind:      rapid.SampledFrom([]string{"Pod", "Node", "Event", AllKinds}).Draw(t, "kind"),
			Namespace: rapid.SampledFrom([]string{"", "default", "other"}).Draw(t, "namespace"),
			Index:     rapid.SampledFrom([]string{"", "node=n1", "node=n2", "app=x"}).Draw(t, "index"),
		}
	})
	someSelectors = rapid.SliceOfN(someSelector, 1, 3)
)

var epochs atomic.Uint64

// freshEpoch returns a unique store ID.
func freshEpoch() string { return fmt.Sprint("epoch ", epochs.Add(1)) }

func someOp(s *Store) *rapid.Generator[*logv1.Op] {
	return rapid.Custom(func(t *rapid.T) *logv1.Op {
		key := someKey.Draw(t, "key")
		op := del(key)
		switch rapid.IntRange(0, 5).Draw(t, "what") {
		case 0:
		case 1:
			op = check(key)
		default:
			indexes := rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"node=n1", "node=n2", "app=x"}), 0, 3, rapid.ID)
			op = put(key, rapid.StringN(0, 40, 60).Draw(t, "body"), indexes.Draw(t, "index")...)
		}
		switch rapid.IntRange(0, 9).Draw(t, "expect") {
		case 0:
			op = at(0, op)
		case 1:
			op = at(rapid.Uint64Range(0, 20).Draw(t, "version"), op)
		case 2, 3, 4:
			var version uint64
			if row, ok := s.Get(key); ok {
				version = row.Version
			}
			op = at(version, op)
		}
		return op
	})
}

func someEntry(s *Store) *rapid.Generator[*logv1.Entry] {
	return rapid.Custom(func(t *rapid.T) *logv1.Entry {
		entry := &logv1.Entry{}
		for range rapid.IntRange(0, 3).Draw(t, "transactions") {
			entry.Txns = append(entry.Txns, txn(rapid.SliceOfN(someOp(s), 0, 4).Draw(t, "ops")...))
		}
		if rapid.IntRange(0, 30).Draw(t, "epoch") == 0 {
			entry.Epoch = freshEpoch()
		}
		return entry
	})
}

// fill applies up to n random entries and returns them with their results.
func fill(t *rapid.T, s *Store, n int) (entries []*logv1.Entry, results []string) {
	for range rapid.IntRange(0, n).Draw(t, "entries") {
		entry := someEntry(s).Draw(t, "entry")
		results = append(results, fmt.Sprint(s.ApplyEntry(s.Index()+1, entry)))
		entries = append(entries, entry)
	}
	return entries, results
}

func TestReplayIsDeterministic(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		first, replayed := checked(t), checked(t)
		entries, results := fill(t, first, 30)
		for i, entry := range entries {
			if got := fmt.Sprint(replayed.ApplyEntry(uint64(i+1), entry)); got != results[i] {
				t.Fatalf("entry %d: result was %s, but %s on replay", i+1, results[i], got)
			}
		}
		if !bytes.Equal(dump(t, first), dump(t, replayed)) {
			t.Fatal("replay produced different rows")
		}
		first.Verify()
		replayed.Verify()
	})
}

func TestSnapshotRoundTrip(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		s := checked(t)
		fill(t, s, 30)
		saved := dump(t, s)
		fill(t, s, 10)
		other := checked(t)
		fill(t, other, 5)
		for _, dst := range []*Store{s, other} {
			if err := dst.Restore(bytes.NewReader(saved)); err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(dump(t, dst), saved) {
				t.Fatal("restored store differs from its snapshot")
			}
			checkIndexes(t, dst)
		}
		entry := someEntry(s).Draw(t, "entry after")
		if a, b := fmt.Sprint(s.ApplyEntry(s.Index()+1, entry)), fmt.Sprint(other.ApplyEntry(other.Index()+1, entry)); a != b {
			t.Fatalf("restored stores returned %s and %s for the same entry", a, b)
		}
	})
}

// checkIndexes verifies that an indexed lookup agrees with a full scan.
func checkIndexes(t *rapid.T, s *Store) {
	all := s.List(AllKinds, "", "")
	sel := someSelector.Draw(t, "selector")
	var want []*Row
	for _, row := range all {
		if sel.Matches(row) {
			want = append(want, row)
		}
	}
	got := s.List(sel.Kind, sel.Namespace, sel.Index)
	if fmt.Sprint(keysInOrder(got)) != fmt.Sprint(keysInOrder(want)) {
		t.Fatalf("List(%+v) = %v, want %v", sel, keysInOrder(got), keysInOrder(want))
	}
}

func TestCorruptSnapshotIsRejected(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		s := checked(t)
		fill(t, s, 20)
		saved := dump(t, s)
		corrupt := bytes.Clone(saved)
		switch rapid.IntRange(0, 2).Draw(t, "damage") {
		case 0:
			corrupt = corrupt[:rapid.IntRange(0, len(corrupt)-1).Draw(t, "length")]
		case 1:
			at := rapid.IntRange(0, len(corrupt)-1).Draw(t, "byte")
			corrupt[at] ^= byte(1 << rapid.IntRange(0, 7).Draw(t, "bit"))
		case 2:
			corrupt = append(corrupt, rapid.Byte().Draw(t, "more"))
		}
		if err := s.Restore(bytes.NewReader(corrupt)); err == nil {
			t.Fatal("Restore accepted a corrupt snapshot")
		}
		if !bytes.Equal(dump(t, s), saved) {
			t.Fatal("a rejected snapshot changed the store")
		}
	})
}

// A follower must hold exactly the selected rows of the store, even if the follower reconnects or
// loses its state, or the store is restored. The same holds for a follower of that follower.
func TestFollowerMatchesStore(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		s := checked(t, RingBytes(rapid.SampledFrom([]int{0, 400, 2000, 16 << 20}).Draw(t, "ring")))
		selectors := someSelectors.Draw(t, "selectors")
		mirror, second := checked(t), checked(t)
		var saved []byte
		for range rapid.IntRange(1, 12).Draw(t, "rounds") {
			switch rapid.IntRange(0, 9).Draw(t, "event") {
			case 0:
				mirror = checked(t) // the follower loses its state
			case 1:
				saved = dump(t, s)
			case 2:
				if saved == nil || s.StoreID() == "" {
					break
				}
				// History diverges after the snapshot, which requires a new store ID.
				if err := s.Restore(bytes.NewReader(saved)); err != nil {
					t.Fatal(err)
				}
				s.ApplyEntry(s.Index()+1, &logv1.Entry{Epoch: freshEpoch()})
			default:
				fill(t, s, 8)
			}
			followFor(t, mirror, s, selectors, rapid.IntRange(0, 3).Draw(t, "steps on one stream"))
			checkEqual(t, mirror, s, selectors)
			followFor(t, second, mirror, selectors, 0)
			checkEqual(t, second, mirror, selectors)
		}
		s.Verify()
		mirror.Verify()
	})
}

// followFor makes dst catch up with src. It then changes src and catches up again, rounds times, on
// the same stream.
func followFor(t *rapid.T, dst, src *Store, selectors []Selector, rounds int) {
	for b, err := range Whole(src.Follow(t.Context(), dst.Index(), dst.StoreID(), selectors)) {
		if err != nil {
			t.Fatal(err)
		}
		dst.ApplyBatch(b)
		if b.Index < src.Index() {
			t.Fatalf("stream reached index %d, want %d", b.Index, src.Index())
		}

		rounds--
		if rounds < 0 {
			return
		}
		fill(t, src, 4)
		// Make a matching change, or the stream would block forever.
		key := Key{Kind: selectors[0].Kind, Namespace: selectors[0].Namespace, Name: "awaited"}
		if key.Kind == AllKinds {
			key.Kind = "Pod"
		}
		_ = src.Apply(src.Index()+1, txn(put(key, fmt.Sprint(rounds), selectors[0].Index)))
	}
}

func checkEqual(t *rapid.T, mirror, s *Store, selectors []Selector) {
	var want []string
	for _, row := range s.List(AllKinds, "", "") {
		if matchesAny(selectors, row) {
			want = append(want, fmt.Sprint(row.Key, row.Version, row.UID, row.Index, string(row.Body)))
		}
	}
	var got []string
	for _, row := range mirror.List(AllKinds, "", "") {
		got = append(got, fmt.Sprint(row.Key, row.Version, row.UID, row.Index, string(row.Body)))
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Fatalf("with selectors %+v, the follower has\n%q\nwant\n%q", selectors, got, want)
	}
	if mirror.Index() != s.Index() || mirror.StoreID() != s.StoreID() {
		t.Fatalf("follower is at index %d of %q, want %d of %q", mirror.Index(), mirror.StoreID(), s.Index(), s.StoreID())
	}
}
