package textutil

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestNearest(t *testing.T) {
	words := []string{"get", "delete", "describe", "node", "namespace"}
	for typed, want := range map[string]string{
		"gte": "get", "gett": "get", "delte": "delete", "namespce": "namespace", "nod": "node", "xyzzy": "", "q": "", "pods": "",
	} {
		if got := Nearest(typed, words); got != want {
			t.Errorf("Nearest(%q) = %q, want %q", typed, got, want)
		}
	}
}

func TestDistanceIsAMetric(t *testing.T) {
	word := rapid.StringMatching(`[a-c]{0,6}`)
	testtier.Check(t, func(t *rapid.T) {
		a, b := word.Draw(t, "a"), word.Draw(t, "b")
		d := distance(a, b)
		if d != distance(b, a) {
			t.Errorf("distance(%q, %q) = %d, but reversed it is %d", a, b, d, distance(b, a))
		}
		if (d == 0) != (a == b) {
			t.Errorf("distance(%q, %q) = %d, want 0 if and only if the words are equal", a, b, d)
		}
		if most := max(len(a), len(b)); d > most {
			t.Errorf("distance(%q, %q) = %d, want at most %d", a, b, d, most)
		}
	})
}
