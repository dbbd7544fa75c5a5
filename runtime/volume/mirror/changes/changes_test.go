package changes

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestSetHasOnlyLaterWrites(t *testing.T) {
	t.Parallel()
	log := NewLog()
	first := log.Mark()
	log.Record(minUnit-1, 2)
	second := log.Mark()
	log.Record(100*minUnit, 1)
	third := log.Mark()

	for _, tt := range []struct {
		a, b Position
		unit int64
		want bool
	}{
		{first, second, 0, true},
		{first, second, 1, true},
		{second, first, 1, true},
		{first, third, 2, false},
		{second, third, 0, false},
		{second, third, 99, false},
		{second, third, 100, true},
		{third, third, 100, false},
	} {
		if got := log.Between(tt.a, tt.b).Overlaps(tt.unit*minUnit, minUnit); got != tt.want {
			t.Errorf("between %d and %d, unit %d has changed: %v, want %v", tt.a.Number, tt.b.Number, tt.unit, got, tt.want)
		}
	}
}

func TestUnknownPositionMeansEverything(t *testing.T) {
	t.Parallel()
	log := NewLog()
	known := log.Mark()

	for _, unknown := range []Position{{}, NewLog().Mark(), {Log: known.Log}, {Log: known.Log, Number: 2}} {
		if log.Between(known, unknown) != nil || !log.Between(unknown, known).Overlaps(0, 1) {
			t.Errorf("the log claims to know the changes since %+v", unknown)
		}
	}
}

func TestLargeLogStaysSmallAndComplete(t *testing.T) {
	t.Parallel()
	const stride, writes = unitsPerPage*minUnit + 4096, 3 * maxPages
	log := NewLog()
	start := log.Mark()
	for i := range int64(writes) {
		log.Record(i*stride, 512)
	}

	if len(log.pages) > maxPages {
		t.Errorf("the log has %d pages", len(log.pages))
	}
	set := log.Between(start, log.Mark())
	for i := range int64(writes) {
		if !set.Overlaps(i*stride+511, 1) {
			t.Fatalf("write %d is missing", i)
		}
	}
	if set.Overlaps(stride/2, 1) {
		t.Errorf("the unit has grown to %d bytes", set.Unit)
	}
}

func TestNoWriteIsMissed(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		type write struct {
			before Position
			off, n int64
		}
		var writes []write
		log := NewLog()
		last := log.Mark()

		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			w := write{before: last, off: rapid.Int64Range(0, 20<<20).Draw(t, "off"), n: rapid.Int64Range(1, 1<<20).Draw(t, "n")}
			log.Record(w.off, w.n)
			writes = append(writes, w)

			switch rapid.IntRange(0, 9).Draw(t, "next") {
			case 0:
				log.coarsen()
			case 1, 2, 3:
				last = log.Mark()
			}
		}

		last = log.Mark()
		for _, w := range writes {
			if set := log.Between(w.before, last); !set.Overlaps(w.off, 1) || !set.Overlaps(w.off+w.n-1, 1) || !set.Overlaps(0, w.off+1) {
				t.Fatalf("%+v is missing", w)
			}
		}
	})
}
