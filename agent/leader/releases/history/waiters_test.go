package history

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

func TestWaiterCannotReturnAReplacedImage(t *testing.T) {
	h := &release.History{Trial: &release.Trial{Previous: 1, Number: 2}}
	for _, digest := range []string{"old", "new"} {
		h.Add(release.Release{Outcome: release.Succeeded, Images: []release.Image{{Reference: "app:1", Digest: digest}}})
	}

	var w Waiters
	w.Saw(h, "ci", "waited", true)
	w.ExpectRetry(h, "ci", "first attempt")
	h.Trial.Ended = time.Now()
	for _, id := range []string{"waited", "second attempt", "later"} {
		w.Saw(h, "ci", id, false)
	}

	for _, tt := range []struct {
		id, digest string
		refused    bool
	}{
		{"waited", "old", true},
		{"waited", "new", false},
		{"waited", "newer", false},
		{"second attempt", "old", true},
		{"later", "old", false},
	} {
		err := w.CheckDigests(h, "ci", tt.id, func(image release.Image) bool { return image.Digest == tt.digest })
		if refused := err != nil; refused != tt.refused {
			t.Errorf("%s with the %s digest: got %v; want it refused: %t", tt.id, tt.digest, err, tt.refused)
		}
	}

	h.Trial.Verdict = release.VerdictPassed
	usesOld := func(image release.Image) bool { return image.Digest == "old" }
	for age, want := range map[time.Duration]bool{time.Second: true, time.Hour: false} {
		err := CheckRecentTrial(h, h.Trial.Ended.Add(age), usesOld)
		if refused := err != nil; refused != want {
			t.Errorf("%s after the trial: got %v; want it refused: %t", age, err, want)
		}
	}
}
