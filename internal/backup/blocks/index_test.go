package blocks

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestIndexMatchesMap(t *testing.T) {
	var index Index[int]
	var order []ID
	want := map[ID]int{}
	check := func(id ID) {
		value, exists := want[id]
		got := index.Find(id)
		if exists != (got != nil) {
			t.Fatalf("Find(%v) = %v, want a value: %v", id, got, exists)
		}
		if exists && *got != value {
			t.Fatalf("Find(%v) = %d, want %d", id, *got, value)
		}
	}

	random := rand.New(rand.NewPCG(1, 2))
	for i := range 10 * indexPage {
		id := ID{0: byte(random.IntN(256)), 15: byte(random.IntN(32))}
		index.Add(id, i)
		if _, exists := want[id]; !exists {
			want[id] = i
			order = append(order, id)
		}

		isInBatch := i%3000 > 500 // of several calls to Add in a row
		if !isInBatch {
			check(id)
			check(ID{0: id[0], 15: id[15] + 1})
			check(ID{}) // as in an unused entry
		}
	}

	if !slices.Equal(slices.Collect(index.IDs()), order) {
		t.Error("the IDs are not in the order of insertion")
	}
	values := slices.Collect(index.Values())
	for i, id := range order {
		check(id)
		if values[i] != want[id] {
			t.Fatalf("value %d is %d, want %d", i, values[i], want[id])
		}
	}
}

// BenchmarkIndexAdd adds the blocks of a backup of 10 GB.
func BenchmarkIndexAdd(b *testing.B) {
	const count = 630_000
	for b.Loop() {
		var index Index[[3]uint32]
		for i := range count {
			index.Add(ID{byte(i), byte(i >> 8), byte(i >> 16)}, [3]uint32{})
		}
		index.Find(ID{})
	}
}
