package storage

import (
	"strings"
	"testing"
	"time"
)

func TestOldCopiesAreToldInOneSentence(t *testing.T) {
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	state := func(claim string, wanted int, copies ...VolumeCopy) *CopyState {
		return &CopyState{Claim: claim, Wanted: wanted, Copies: copies}
	}
	fresh := VolumeCopy{Node: "n2", At: now.Add(-5 * time.Minute), Problem: "node n2 cannot be reached"}
	old := VolumeCopy{Node: "n3", At: now.Add(-3 * time.Hour), Problem: "the disk of node n3 has no room for it"}
	for name, tt := range map[string]struct {
		all    []*CopyState
		others int
		want   []string // nil: nothing is said
	}{
		"all is well":              {all: []*CopyState{state("default/a", 1, fresh), state("default/b", 0)}, others: 2},
		"one of two is recent":     {all: []*CopyState{state("default/c", 2, fresh, old)}, others: 2},
		"the first is on its way":  {all: []*CopyState{state("default/a", 1, VolumeCopy{Node: "n2"})}, others: 1},
		"there is no other node":   {all: []*CopyState{state("default/a", 1)}},
		"an old one":               {all: []*CopyState{state("default/a", 1, old)}, others: 1, want: []string{"default/a (the last one is 3h old: the disk of node n3 has no room for it)"}},
		"no node takes one":        {all: []*CopyState{state("default/a", 1)}, others: 1, want: []string{"default/a (no other node can keep one now)"}},
		"none was ever made":       {all: []*CopyState{state("default/a", 1, VolumeCopy{Node: "n2", Problem: "it failed"})}, others: 1, want: []string{"default/a (it failed)"}},
		"many are told in a count": {all: []*CopyState{state("d/a", 1), state("d/b", 1), state("d/c", 1), state("d/d", 1), state("d/e", 1)}, others: 1, want: []string{"d/a", "d/b", "d/c", "and 2 more"}},
	} {
		t.Run(name, func(t *testing.T) {
			got := CopyTroubles(tt.all, tt.others, now)
			if tt.want == nil && got != "" {
				t.Errorf("it says %q", got)
			}
			for _, part := range tt.want {
				if !strings.Contains(got, part) {
					t.Errorf("it says %q, want %q in it", got, part)
				}
			}
		})
	}
}
