// Package printable escapes text for table cells and other output that must stay on one line.
package printable

import (
	"strconv"
	"strings"
	"unicode"
)

// Escape replaces control characters and Unicode's line and paragraph separators with Go escape
// sequences, such as \n. It does not escape backslashes, so applying it twice changes nothing.
func Escape(s string) string {
	if !strings.ContainsFunc(s, needsEscape) {
		return s
	}
	var b strings.Builder
	for _, r := range s {
		if needsEscape(r) {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

func needsEscape(r rune) bool { return unicode.IsControl(r) || r == '\u2028' || r == '\u2029' }
