package nearest

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestEditDistance(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		a, b := rapid.StringMatching(`[a-z]{0,8}`).Draw(t, "a"), rapid.StringMatching(`[a-z]{0,8}`).Draw(t, "b")
		d := editDistance(a, b)
		if d != editDistance(b, a) || d > max(len(a), len(b)) || (d == 0) != (a == b) {
			t.Fatalf("editDistance(%q, %q) = %d, want a symmetric distance of at most the longer length, and 0 only for equal strings", a, b, d)
		}
	})
	if got := editDistance("replcas", "replicas"); got != 1 {
		t.Errorf("editDistance() for a single typo = %d, want 1", got)
	}
	if got := editDistance("deploymnet", "deployment"); got != 1 {
		t.Errorf("editDistance() for a single typo = %d, want 1", got)
	}
}
