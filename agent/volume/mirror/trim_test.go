package mirror

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

const mib = 1 << 20

// never is the pause before a trim that is not needed.
const never time.Duration = -1

func expectTrim(t *testing.T, when string, h *trimHistory, sample trimSample, want time.Duration) {
	t.Helper()
	got := never
	if due := h.next(sample); !due.IsZero() {
		got = due.Sub(h.at)
	}
	if got != want {
		t.Errorf("%s: the pause before the next trim is %v, want %v", when, got, want)
	}
}

func TestTrimThresholds(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		sample trimSample
		want   time.Duration
	}{
		"new volume":                      {trimSample{used: mib, allocated: 10 * mib, written: 1}, never},
		"deleted file":                    {trimSample{used: mib, allocated: 50 * mib}, trimPause},
		"small part of the data":          {trimSample{used: 4000 * mib, allocated: 4200 * mib}, never},
		"small part, but a lot":           {trimSample{used: 100_000 * mib, allocated: 101_100 * mib}, trimPause},
		"files that were not written yet": {trimSample{used: 500 * mib, allocated: 10 * mib}, never},
		"tight disk":                      {trimSample{used: 4000 * mib, allocated: 4003 * mib, tight: true}, tightTrimPause},
		"tight disk, busy":                {trimSample{used: mib, allocated: mib, written: 1, tight: true}, tightTrimInterval},
		"tight disk, idle":                {trimSample{used: mib, allocated: mib, tight: true}, never},
	} {
		expectTrim(t, name, &trimHistory{at: time.Now()}, tt.sample, tt.want)
	}
}

func TestTrimsStopWhenTheyFreeNothing(t *testing.T) {
	t.Parallel()
	h := &trimHistory{at: time.Now()}
	held := trimSample{used: mib, allocated: 200 * mib, snapshots: []string{"a"}}

	h.record(held, held, time.Now())
	expectTrim(t, "after a trim that may have come before the commit", h, held, trimPause)
	h.record(held, held, time.Now())
	expectTrim(t, "after two trims", h, held, never)

	held.snapshots = []string{"a", "b"}
	expectTrim(t, "after another snapshot", h, held, never)
	held.snapshots = []string{"b"}
	expectTrim(t, "after the snapshot was deleted", h, held, trimPause)

	trimmed := trimSample{used: mib, allocated: 40 * mib, snapshots: held.snapshots}
	h.record(held, trimmed, time.Now())
	expectTrim(t, "when only the journal is left", h, trimmed, never)

	trimmed.allocated += 40 * mib
	expectTrim(t, "after the next deletion", h, trimmed, trimPause)
}

func TestDeletionsAreNotHidden(t *testing.T) {
	t.Parallel()
	h := &trimHistory{at: time.Now()}
	expectTrim(t, "with a preallocated file", h, trimSample{used: 600 * mib, allocated: 100 * mib}, never)
	expectTrim(t, "after a deletion beside it", h, trimSample{used: 500 * mib, allocated: 100 * mib}, trimPause)

	h = &trimHistory{at: time.Now(), left: 500 * mib}
	before := trimSample{used: 100 * mib, allocated: 100 * mib}
	after := trimSample{used: mib, allocated: 100 * mib}
	h.record(before, after, time.Now())
	expectTrim(t, "after a deletion during the trim", h, after, trimPause)
}

func TestIntersect(t *testing.T) {
	t.Parallel()
	groups := []blockdev.Range{{Start: 0, End: 10}, {Start: 10, End: 20}, {Start: 50, End: 60}}
	trimmable := []mirror.Range{{Start: 2, End: 4}, {Start: 8, End: 20}, {Start: 30, End: 50}, {Start: 55, End: 90}}
	want := []blockdev.Range{{Start: 2, End: 4}, {Start: 8, End: 10}, {Start: 10, End: 20}, {Start: 55, End: 60}}
	if diff := cmp.Diff(want, intersect(groups, trimmable)); diff != "" {
		t.Errorf("ranges (-want +got):\n%s", diff)
	}
	if got := intersect(groups, nil); len(got) > 0 {
		t.Errorf("got %v although snapshots need everything", got)
	}
}
