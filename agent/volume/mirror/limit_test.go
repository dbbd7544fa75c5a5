package mirror

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror"
)

func TestDeletionsAfterSnapshot(t *testing.T) {
	t.Parallel()
	// The disk has 10,000 bytes, so the slack is 100. The advance is 400, and starts at 700 free bytes.
	for name, tt := range map[string]struct {
		before, after     spaceSample
		yields, trimsHeld bool
	}{
		"a runaway log":          {after: spaceSample{used: 9000, diskFree: 800}},
		"a deleted new file":     {after: spaceSample{used: 1000, excess: 500, diskFree: 800}},
		"a small deletion":       {after: spaceSample{used: 950, excess: 50, untrimmable: 50, diskFree: 800}},
		"deleted old files":      {after: spaceSample{used: 500, excess: 500, diskFree: 5000}, yields: true},
		"replaced old files":     {after: spaceSample{used: 1000, excess: 500, untrimmable: 500, diskFree: 5000}, yields: true},
		"old files, a full disk": {after: spaceSample{used: 500, excess: 500, diskFree: 800}, yields: true, trimsHeld: true},
		"reused blocks":          {after: spaceSample{used: 800, spared: true, diskFree: 5000}, yields: true},
		"deleted before a spared snapshot": {
			before: spaceSample{excess: 500},
			after:  spaceSample{used: 8000, excess: 500, untrimmable: 500, spared: true, diskFree: 800},
		},
		"deleted before a spared snapshot, within the advance": {
			before: spaceSample{excess: 300},
			after:  spaceSample{used: 8000, excess: 300, untrimmable: 300, spared: true, diskFree: 450},
		},
		"deleted before a spared snapshot, beyond the advance": {
			before:    spaceSample{excess: 500},
			after:     spaceSample{used: 8000, excess: 350, untrimmable: 350, spared: true, diskFree: 450},
			yields:    true,
			trimsHeld: true,
		},
		"deleted before a spared snapshot, and a burst of writes": {
			before:    spaceSample{excess: 500},
			after:     spaceSample{used: 8000, excess: 150, spared: true, diskFree: 800},
			yields:    true,
			trimsHeld: true,
		},
		"deleted before a spared snapshot, and a burst that fits": {
			before: spaceSample{excess: 500},
			after:  spaceSample{used: 8000, spared: true, diskFree: 1100},
		},
		"deleted before the snapshot": {
			before:    spaceSample{excess: 500},
			after:     spaceSample{used: 8000, excess: 500, untrimmable: 500, diskFree: 800},
			trimsHeld: true,
		},
	} {
		var history deletionHistory
		var got mirror.Deletions
		tt.before.used = 1000
		tt.before.diskFree = 5000
		for i, sample := range []spaceSample{tt.before, tt.before, tt.after} {
			sample.diskSize = 10_000
			if i > 0 {
				sample.newest = time.Unix(1, 0)
			}
			got = history.add(sample)
		}

		if got.HeldBy.IsZero() == tt.yields || got.Untrimmed != tt.after.excess || history.mustTrimHeld() != tt.trimsHeld {
			t.Errorf("%s: got %+v and mustTrimHeld = %v, want %+v", name, got, history.mustTrimHeld(), tt)
		}
	}
}

func TestFragmentsAreNotTrimmedAgain(t *testing.T) {
	t.Parallel()
	history := deletionHistory{trimmedAll: true}
	got := history.add(spaceSample{excess: 500, untrimmable: 500, newest: time.Unix(1, 0), diskSize: 10_000})
	if got != (mirror.Deletions{}) || history.mustTrimHeld() {
		t.Errorf("got %+v and mustTrimHeld = %v, want nothing to free", got, history.mustTrimHeld())
	}
}
