package clusterbackup

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

const oneDay = 24 * time.Hour

var newYear = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// candidateAt returns a backup that started at an offset from newYear, and took ten seconds. It is
// missing those of the claims a and b that are given.
func candidateAt(offset time.Duration, missing ...string) *candidate {
	started := newYear.Add(offset)
	claims := slices.DeleteFunc([]string{"a", "b"}, func(claim string) bool { return slices.Contains(missing, claim) })
	return &candidate{
		id: started.Format(idTime), started: started, stored: started.Add(10 * time.Second),
		claims: claims, missing: missing, incomplete: len(missing) > 0,
	}
}

// retain applies r once. The last backup is the latest.
func retain(r Retention, backups []*candidate) []*candidate {
	expired := r.expired(backups, backups[len(backups)-1])
	return slices.DeleteFunc(slices.Clone(backups), func(b *candidate) bool { return expired[b.id] })
}

// replay applies r after each backup, as a schedule does.
func replay(r Retention, history []*candidate) (kept []*candidate) {
	for _, b := range history {
		kept = retain(r, append(kept, b))
	}
	return kept
}

func TestRetentionTiers(t *testing.T) {
	t.Parallel()
	var history []*candidate
	for offset := time.Duration(0); offset <= 100*oneDay+12*time.Hour; offset += 30 * time.Minute {
		history = append(history, candidateAt(offset))
	}

	var got []string
	for _, b := range replay(Retention{Keep: time.Hour, Hourly: 3 * time.Hour, Daily: 3 * oneDay, Monthly: 90 * oneDay, Min: 1}, history) {
		got = append(got, b.started.Format("01-02T15:04"))
	}
	const want = "02-01T00:00 03-01T00:00 04-01T00:00 04-09T00:00 04-10T00:00 04-11T00:00 " +
		"04-11T09:00 04-11T10:00 04-11T11:00 04-11T11:30 04-11T12:00"
	if strings.Join(got, " ") != want {
		t.Errorf("kept %s\nwant %s", got, want)
	}
}

func TestRetentionRules(t *testing.T) {
	t.Parallel()
	// Each word of a history is a backup, and each starts an hour after the previous one.
	kinds := map[string]func(time.Duration) *candidate{
		"ok": func(at time.Duration) *candidate { return candidateAt(at) },
		"-a": func(at time.Duration) *candidate { return candidateAt(at, "a") },
		"-b": func(at time.Duration) *candidate { return candidateAt(at, "b") },
	}
	variant := func(name string, change func(*candidate)) {
		kinds[name] = func(at time.Duration) *candidate {
			b := candidateAt(at)
			change(b)
			return b
		}
	}
	variant("legacy", func(b *candidate) { b.claims = nil })
	variant("deleted-a", func(b *candidate) { b.claims = []string{"b"} })
	variant("damaged", func(b *candidate) { b.damaged = true })
	variant("unread", func(b *candidate) { b.unread = true })
	for name, images := range map[string][]string{"-image": {"x"}, "-other": {"y"}, "-both": {"x", "y"}} {
		variant(name, func(b *candidate) {
			b.missingImages = images
			b.incomplete = true
		})
	}
	for name, files := range map[string][]string{"bad-x": {"a/x"}, "bad-y": {"a/y"}, "bad-xy": {"a/x", "a/y"}} {
		variant(name, func(b *candidate) { b.damagedData = files })
	}
	variant("future", func(b *candidate) { b.started = b.started.AddDate(70, 0, 0) })

	for name, tt := range map[string]struct {
		keep          Retention
		history, want string
	}{
		"the minimum survives a pause":             {Retention{Min: 3}, "ok ok ok ok ok", "[2 3 4]"},
		"incomplete ones are not the minimum":      {Retention{Min: 2}, "ok ok ok -a -image -a", "[1 2 3 4 5]"},
		"damaged ones are not the minimum":         {Retention{Min: 2}, "ok ok damaged damaged ok", "[1 3 4]"},
		"a tier prefers a complete backup":         {Retention{Daily: oneDay}, "-a -image damaged ok ok ok", "[3 5]"},
		"a tier falls back to an incomplete one":   {Retention{Daily: oneDay}, "-a -a -a", "[0 2]"},
		"the last copy may be incomplete":          {Retention{}, "ok -b -b -a -a", "[2 4]"},
		"the last copy may list no claims":         {Retention{}, "legacy legacy -a -a", "[1 3]"},
		"a damaged copy is not the last good one":  {Retention{}, "ok ok damaged -a", "[1 2 3]"},
		"the last copy of an image is kept":        {Retention{Min: 1}, "ok -a -a -image -image", "[0 2 4]"},
		"each image has its own last copy":         {Retention{}, "ok -other -other -both -image", "[2 4]"},
		"the copy outlives the claim":              {Retention{Keep: time.Hour}, "ok -a -a deleted-a", "[0 2 3]"},
		"the copy of a deleted claim expires":      {Retention{Keep: time.Hour}, "ok -a -a deleted-a deleted-a", "[3 4]"},
		"an unread backup may be missing a claim":  {Retention{}, "ok ok -b unread ok", "[1 2 3 4]"},
		"the last intact copy of a file is kept":   {Retention{}, "ok ok bad-x bad-x bad-x", "[1 4]"},
		"each file has its own intact copy":        {Retention{}, "ok bad-x bad-x bad-xy bad-xy", "[0 2 4]"},
		"a damaged file may have been renamed":     {Retention{}, "ok bad-x bad-x bad-y bad-y", "[0 2 4]"},
		"the intact copy has the claim":            {Retention{}, "ok ok -a bad-x", "[1 3]"},
		"the intact copy outlives the damage":      {Retention{Keep: time.Hour}, "ok bad-x bad-x ok", "[0 2 3]"},
		"the intact copy expires":                  {Retention{Keep: time.Hour}, "ok bad-x ok ok", "[2 3]"},
		"a backup from the future does not remain": {Retention{Min: 2, Monthly: 2 * time.Hour}, "future ok ok ok ok", "[3 4]"},
	} {
		var history []*candidate
		for i, kind := range strings.Fields(tt.history) {
			history = append(history, kinds[kind](time.Duration(i)*time.Hour))
		}
		var got []int
		for _, b := range retain(tt.keep, history) {
			got = append(got, slices.Index(history, b))
		}
		if fmt.Sprint(got) != tt.want {
			t.Errorf("%s: kept %v of %q, want %s", name, got, tt.history, tt.want)
		}
	}
}

func drawDuration(t *rapid.T, label string) time.Duration {
	unit := rapid.SampledFrom([]time.Duration{time.Minute, time.Hour, oneDay}).Draw(t, label+" unit")
	return time.Duration(rapid.IntRange(0, 70).Draw(t, label)) * unit
}

func drawHistory(t *rapid.T) (r Retention, history []*candidate) {
	r = Retention{
		Keep: drawDuration(t, "keep"), Hourly: drawDuration(t, "hourly"), Daily: drawDuration(t, "daily"), Monthly: drawDuration(t, "monthly"),
		Min: rapid.IntRange(0, 4).Draw(t, "min"),
	}
	var offset time.Duration
	for range rapid.IntRange(1, 40).Draw(t, "backups") {
		offset += time.Minute + drawDuration(t, "interval")
		missing := rapid.SampledFrom([][]string{nil, nil, {"a"}, {"b"}, {"a", "b"}}).Draw(t, "missing")
		history = append(history, candidateAt(offset, missing...))
	}
	return r, history
}

// A schedule must keep every backup that it would choose if it had deleted none so far.
func TestRetentionIsStable(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		r, history := drawHistory(t)
		kept := replay(r, history)
		for _, b := range retain(r, history) {
			if !slices.Contains(kept, b) {
				t.Fatalf("backup %s was deleted before it was needed", b.id)
			}
		}

		for _, claim := range []string{"a", "b"} {
			for _, b := range slices.Backward(history) {
				if !b.has(claim) {
					continue
				}
				if !slices.Contains(kept, b) {
					t.Fatalf("backup %s was the last with claim %s", b.id, claim)
				}
				break
			}
		}
	})
}

func TestWrongClockExpiresNothingEarly(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		r, history := drawHistory(t)
		storeIsWrong := rapid.Bool().Draw(t, "store is wrong")
		if !storeIsWrong { // the leader's clock defines the periods
			r = Retention{Keep: r.Keep, Min: r.Min}
		}

		var skewed []*candidate
		for _, b := range history {
			wrong := *b
			skew := drawDuration(t, "skew") * time.Duration(rapid.IntRange(-10, 10).Draw(t, "factor"))
			if storeIsWrong {
				wrong.stored = b.stored.Add(skew)
			} else {
				wrong.started = b.started.Add(skew)
			}
			skewed = append(skewed, &wrong)
		}

		expired := r.expired(skewed, skewed[len(skewed)-1])
		for _, b := range retain(r, history) {
			if expired[b.id] {
				t.Fatalf("backup %s expires because of the wrong clock", b.id)
			}
		}
	})
}

func TestStuckClockKeepsOneBackupPerPeriod(t *testing.T) {
	t.Parallel()
	var history []*candidate
	for day := range 10 {
		b := candidateAt(time.Duration(day) * oneDay)
		b.started = newYear.Add(time.Duration(day) * time.Hour)
		history = append(history, b)
	}
	if kept := replay(Retention{Daily: 30 * oneDay}, history); len(kept) != len(history) {
		t.Errorf("kept %d backups of %d different days", len(kept), len(history))
	}
}
