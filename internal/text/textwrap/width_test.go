package textwrap

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestTruncate(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		text := rapid.StringMatching(`[a-z日🦢é ]{0,30}`).Draw(t, "text")
		columns := rapid.IntRange(2, 20).Draw(t, "columns")
		got := Truncate(text, columns)
		if Width(got) > columns {
			t.Errorf("Truncate(%q, %d) = %q, which is %d columns wide", text, columns, got, Width(got))
		}
		if Width(text) <= columns && got != text {
			t.Errorf("Truncate(%q, %d) = %q, want it unchanged", text, columns, got)
		}
	})
}
