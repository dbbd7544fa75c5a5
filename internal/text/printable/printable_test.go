package printable

import "testing"

func TestEscape(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"größe 'a' \\n":       "größe 'a' \\n",
		"a\nb\r\tc":           `a\nb\r\tc`,
		"\x1b[2J\u0085\u2028": `\x1b[2J\u0085\u2028`,
	} {
		if got := Escape(text); got != want {
			t.Errorf("Escape(%q) = %q, want %q", text, got, want)
		}
	}
}
