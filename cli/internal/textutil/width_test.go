package textutil

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/testtier"
)

func TestCutFitsTheTerminal(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		text := rapid.StringMatching(`[a-z日🦢é ]{0,30}`).Draw(t, "text")
		columns := rapid.IntRange(2, 20).Draw(t, "columns")
		got := Truncate(text, columns)
		if Width(got) > columns {
			t.Errorf("cut(%q, %d) = %q, %d wide", text, columns, got, Width(got))
		}
		if Width(text) <= columns && got != text {
			t.Errorf("cut(%q, %d) = %q, want all of it", text, columns, got)
		}
	})
}
