package textutil

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// ShellQuote quotes word for a POSIX shell if necessary.
func ShellQuote(word string) string {
	if word != "" && !strings.ContainsAny(word, " \t\n'\"\\$`&|;<>()*?[]#~!{}") {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// Sanitize strips control characters that could move the cursor or change colors. This is necessary
// because names and messages may come from objects that other users wrote.
func Sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if r == '\n' || r == '\t' {
			return r
		}
		if r < 0x20 || r >= 0x7f && r < 0xa0 {
			return -1
		}
		return r
	}, text)
}

func Megabytes(n int64) string { return fmt.Sprintf("%.1f MB", float64(n)/1e6) }

// Files returns "1 file" or "N files".
func Files(n int64) string {
	if n == 1 {
		return "1 file"
	}
	return fmt.Sprintf("%d files", n)
}

func EnsureNewline(document []byte) []byte {
	if len(document) > 0 && document[len(document)-1] != '\n' {
		return append(slices.Clone(document), '\n')
	}
	return document
}

// Age formats a duration like kubectl, in at most two units and with less precision as it grows. A
// negative duration, caused by clock skew, is "0s".
func Age(d time.Duration) string {
	const day, year = 24 * time.Hour, 365 * 24 * time.Hour
	twoUnits := func(unit time.Duration, name string, sub time.Duration, subName string) string {
		if rest := d % unit / sub; rest > 0 {
			return fmt.Sprintf("%d%s%d%s", d/unit, name, rest, subName)
		}
		return fmt.Sprintf("%d%s", d/unit, name)
	}
	switch {
	case d < time.Second:
		return "0s"
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < 10*time.Minute:
		return twoUnits(time.Minute, "m", time.Second, "s")
	case d < 3*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 8*time.Hour:
		return twoUnits(time.Hour, "h", time.Minute, "m")
	case d < 2*day:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d < 8*day:
		return twoUnits(day, "d", time.Hour, "h")
	case d < 2*year:
		return fmt.Sprintf("%dd", d/day)
	case d < 8*year:
		return twoUnits(year, "y", day, "d")
	default:
		return fmt.Sprintf("%dy", d/year)
	}
}

func OrNone(text string) string {
	if text == "" {
		return "-"
	}
	return Sanitize(text)
}
