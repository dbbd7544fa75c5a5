package storage

import (
	"strings"
	"testing"
	"time"
)

func TestOldCopiesAreToldInOneSentence(t *testing.T) {
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	state := func(claim string, desired int, replicas ...VolumeCopy) *CopyState {
		return &CopyState{Claim: claim, Wanted: desired, Copies: replicas}
	}
	fresh := VolumeCopy{Node: "n2", At: now.Add(-5 * time.Minute), Problem: "node n2 cannot be reached"}
	old := VolumeCopy{Node: "n3", At: now.Add(-3 * time.Hour), Problem: "the disk of node n3 has no room for it"}
	for name, tt := range map[string]struct {
		all    []*CopyState
		others int
		want   []string // nil: no message
	}{
		"healthy":                {all: []*CopyState{state("default/a", 1, fresh), state("default/b", 0)}, others: 2},
		"one of two is recent":   {all: []*CopyState{state("default/c", 2, fresh, old)}, others: 2},
		"initial replication":    {all: []*CopyState{state("default/a", 1, VolumeCopy{Node: "n2"})}, others: 1},
		"single node":            {all: []*CopyState{state("default/a", 1)}},
		"stale replica":          {all: []*CopyState{state("default/a", 1, old)}, others: 1, want: []string{"default/a (the newest is 3h old: the disk of node n3 has no room for it)"}},
		"no eligible node":       {all: []*CopyState{state("default/a", 1)}, others: 1, want: []string{"default/a (no other node can hold a replica)"}},
		"never replicated":       {all: []*CopyState{state("default/a", 1, VolumeCopy{Node: "n2", Problem: "it failed"})}, others: 1, want: []string{"default/a (it failed)"}},
		"long list is truncated": {all: []*CopyState{state("d/a", 1), state("d/b", 1), state("d/c", 1), state("d/d", 1), state("d/e", 1)}, others: 1, want: []string{"d/a", "d/b", "d/c", "and 2 more"}},
	} {
		t.Run(name, func(t *testing.T) {
			got := CopyTroubles(tt.all, tt.others, now)
			if tt.want == nil && got != "" {
				t.Errorf("got %q", got)
			}
			for _, part := range tt.want {
				if !strings.Contains(got, part) {
					t.Errorf("got %q, want it to contain %q", got, part)
				}
			}
		})
	}
}
