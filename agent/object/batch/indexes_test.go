package batch

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestIndexesFormat(t *testing.T) {
	var s Indexes
	for _, n := range []int{7, 3, 5, 4, 1, 10, 11} {
		s = s.With(n)
	}
	if got := s.String(); got != "1,3-5,7,10,11" {
		t.Errorf("String() = %s, want 1,3-5,7,10,11", got)
	}
	parsed, err := ParseIndexes(s.String())
	if err != nil || !slices.Equal(parsed, s) {
		t.Errorf("ParseIndexes(%q) = %v, %v; want the same set", s, parsed, err)
	}
	for _, bad := range []string{"a", "3-1", "2,1", "1,1", "-1", "1-", ",", "1,,2", "99999999999"} {
		if got, err := ParseIndexes(bad); err == nil {
			t.Errorf("ParseIndexes(%q) = %v, want error", bad, got)
		}
	}
}

// TestIndexesMatchMap checks Indexes against a map-based model.
func TestIndexesMatchMap(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		const limit = 20
		numbers := rapid.SliceOf(rapid.IntRange(0, limit-1))
		sets := [2]Indexes{}
		maps := [2]map[int]bool{{}, {}}
		for i := range sets {
			for _, n := range numbers.Draw(t, "numbers") {
				before := slices.Clone(sets[i])
				next := sets[i].With(n)
				if !slices.Equal(before, sets[i]) {
					t.Fatalf("With(%d) changed %v into %v", n, before, sets[i])
				}
				sets[i] = next
				maps[i][n] = true
			}
			if sets[i].Len() != len(maps[i]) {
				t.Fatalf("%v.Len() = %d, want %d", sets[i], sets[i].Len(), len(maps[i]))
			}
			if parsed, err := ParseIndexes(sets[i].String()); err != nil || !slices.Equal(parsed, sets[i]) {
				t.Fatalf("ParseIndexes(%q) = %v, %v; want the same set", sets[i], parsed, err)
			}
		}
		common := 0
		for n := range maps[0] {
			if maps[1][n] {
				common++
			}
		}
		if got := sets[0].Common(sets[1]); got != common {
			t.Fatalf("%v and %v have %d in common, want %d", sets[0], sets[1], got, common)
		}
		below := rapid.IntRange(0, limit).Draw(t, "below")
		var want []int
		for n := range limit {
			if sets[0].Has(n) != maps[0][n] {
				t.Fatalf("%v.Has(%d) = %v, want %v", sets[0], n, sets[0].Has(n), maps[0][n])
			}
			if got := sets[0].Below(below).Has(n); got != (maps[0][n] && n < below) {
				t.Fatalf("%v.Below(%d).Has(%d) = %v, want %v", sets[0], below, n, got, !got)
			}
			if n < below && !maps[0][n] && !maps[1][n] {
				want = append(want, n)
			}
		}
		if got := slices.Collect(Missing(sets[0], sets[1], below)); !slices.Equal(got, want) {
			t.Fatalf("missing in %v and %v below %d: got %v, want %v", sets[0], sets[1], below, got, want)
		}
	})
}
