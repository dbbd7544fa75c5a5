package nearest

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/testtier"
)

// TestEditsAreSymmetricAndBounded holds for any two words.
func TestEditsAreSymmetricAndBounded(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		a, b := rapid.StringMatching(`[a-z]{0,8}`).Draw(t, "a"), rapid.StringMatching(`[a-z]{0,8}`).Draw(t, "b")
		d := edits(a, b)
		if d != edits(b, a) || d > max(len(a), len(b)) || (d == 0) != (a == b) {
			t.Fatalf("%q to %q: %d", a, b, d)
		}
	})
	if got := edits("replcas", "replicas"); got != 1 {
		t.Errorf("got %d", got)
	}
	if got := edits("deploymnet", "deployment"); got != 1 {
		t.Errorf("got %d", got)
	}
}
