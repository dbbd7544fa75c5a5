package dashboard

import (
	"fmt"
	"html/template"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// A tone is the CSS class that colors a state. The state is always also given as text.
type tone string

const (
	good    tone = "good"
	busy    tone = "busy"
	warning tone = "warning"
	bad     tone = "bad"
	neutral tone = "neutral"
)

// rank orders tones by how urgently they need attention.
func (t tone) rank() int { return map[tone]int{bad: 2, warning: 1}[t] }

func templateFuncs(now func() time.Time) template.FuncMap {
	return template.FuncMap{
		"link": link, "cpu": formatCPU, "bytes": formatBytes, "count": count, "plain": plainText, "lower": strings.ToLower,
		"ago":     func(t time.Time) string { return ago(now().Sub(t)) },
		"rfc3339": func(t time.Time) string { return t.UTC().Format(time.RFC3339) },
	}
}

// ago formats an age. It omits seconds, so that a page does not change with each update.
func ago(age time.Duration) string {
	if age < time.Minute {
		return "just now"
	}
	return shortDuration(age) + " ago"
}

func shortDuration(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", max(1, d/time.Second))
	case d < time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}

// formatCPU formats millicores in the unit of "skein top".
func formatCPU(milli int64) string { return strconv.FormatInt(milli, 10) + "m" }

func formatBytes(n int64) string {
	switch {
	case n >= 1<<30:
		return strings.TrimSuffix(fmt.Sprintf("%.1f", float64(n)/(1<<30)), ".0") + "Gi"
	case n >= 1<<20, n == 0:
		return fmt.Sprintf("%dMi", n>>20)
	}
	return fmt.Sprintf("%dKi", (n+1023)>>10)
}

// count formats a number with a noun whose plural ends in s.
func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return strconv.Itoa(n) + " " + noun
}

// percent formats a share of total as an SVG length.
func percent(part, total int64) string {
	if total <= 0 {
		return "0%"
	}
	return fmt.Sprintf("%.1f%%", 100*min(1, max(0, float64(part)/float64(total))))
}

// escapeSequence matches the control sequences, operating system commands and short escape
// sequences of ECMA-48.
var escapeSequence = regexp.MustCompile(`\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)|[ -/]*[0-~])`)

// plainText removes terminal escape sequences from s. It replaces invalid UTF-8, other control
// characters, and the characters that reverse the direction of the text around them.
func plainText(s string) string {
	if strings.Contains(s, "\x1b") {
		s = escapeSequence.ReplaceAllString(s, "")
	}
	return strings.Map(func(r rune) rune {
		if r != '\t' && r != '\n' && unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) {
			return unicode.ReplacementChar
		}
		return r
	}, s)
}
