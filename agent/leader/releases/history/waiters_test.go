package history

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

func TestWaiterCannotReverseATrial(t *testing.T) {
	image := func(tag string) []release.Image { return []release.Image{{Service: "app", Reference: "app:" + tag}} }
	h := &release.History{Trial: &release.Trial{ID: "trial", Previous: 1, Number: 2}}
	h.Add(release.Release{Outcome: release.Succeeded, Images: image("old")})
	h.Add(release.Release{ID: "trial", Outcome: release.Succeeded, Verdict: release.VerdictPassed, Images: image("new")})

	var w Waiters
	w.Saw(h, "ci", "waited", true)
	w.ExpectRetry(h, "ci", "first attempt")
	h.Trial.Ended = time.Now()
	for _, id := range []string{"waited", "second attempt", "later"} {
		w.Saw(h, "ci", id, false)
	}

	for _, tt := range []struct {
		id, tag string
		refused bool
	}{
		{"waited", "old", true},
		{"waited", "new", false},
		{"waited", "newer", false},
		{"second attempt", "old", true},
		{"later", "old", false},
	} {
		err := w.CheckVerdicts(h, "ci", tt.id, image(tt.tag), false)
		if refused := err != nil; refused != tt.refused {
			t.Errorf("%s with the %s image: got %v; want it refused: %t", tt.id, tt.tag, err, tt.refused)
		}
	}
}
