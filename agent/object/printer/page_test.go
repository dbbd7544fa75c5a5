package printer

import "testing"

func TestControlCharactersDoNotBreakLines(t *testing.T) {
	t.Parallel()
	var p page
	p.put("Annotations", "a: one\ntwo")
	p.title("x\ry")
	p.table([][]string{{"a\tb", "c"}, {"d", "\x1b[2J"}})
	if got, want := p.String(), "Annotations:  a: one\\ntwo\nx\\ry:\n  a\\tb  c\n  d     \\x1b[2J\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
