package textwrap

import (
	"unicode"

	textwidth "golang.org/x/text/width"
)

// isWide reports whether terminals draw a rune two columns wide.
func isWide(r rune) bool {
	kind := textwidth.LookupRune(r).Kind()
	return kind == textwidth.EastAsianWide || kind == textwidth.EastAsianFullwidth
}

// Width returns the number of terminal columns that text occupies.
func Width(text string) int {
	n := 0
	for _, r := range text {
		switch {
		case r < 0x7f:
			n++
		case unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf):
		case isWide(r):
			n += 2
		default:
			n++
		}
	}
	return n
}

// Truncate shortens text to at most columns, ending it with "…" if it was cut.
func Truncate(text string, columns int) string {
	if Width(text) <= columns {
		return text
	}
	n := 0
	for i, r := range text {
		n += Width(string(r))
		if n >= columns {
			return text[:i] + "…"
		}
	}
	return text
}
