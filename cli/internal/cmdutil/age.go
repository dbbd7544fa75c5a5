package cmdutil

import (
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// notificationLayout is the format of the times in notifications. It has no year.
const notificationLayout = "Jan 2 15:04:05 UTC"

// ParseAge returns how long before now the value of a flag is. The value is a duration or a time.
// A time without a zone is in the zone of now. An empty value returns 0.
func ParseAge(flag, text string, now time.Time) (time.Duration, error) {
	if age, err := ParseDuration(flag, strings.TrimPrefix(text, "-")); err == nil && text != "-" { // journalctl writes -2h
		return age, nil
	}
	if at, ok := parseTime(text, now); ok {
		return max(time.Millisecond, now.Sub(at)), nil
	}
	return 0, clierr.Usage("", "invalid %s %q: expected a duration such as 30s, 5m, 2h or 7d, or a time such as 03:15 or 2026-01-02T15:04:05Z", flag, text)
}

// Since returns how long ago the period of --since or --since-time starts, or 0 if neither is set.
func Since(c *cli.Context, now time.Time) (time.Duration, error) {
	text := c.String("since-time")
	if text == "" {
		return ParseAge("--since", c.String("since"), now)
	}
	if c.String("since") != "" {
		return 0, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--since and --since-time cannot be used together")
	}
	at, ok := parseTime(text, now)
	if !ok {
		return 0, clierr.Usage("", "--since-time %q: expected a time such as 2026-01-02T15:04:05Z", text)
	}
	return max(time.Millisecond, now.Sub(at)), nil
}

// parseTime completes a time without a date or a year to its latest occurrence before now.
func parseTime(text string, now time.Time) (time.Time, bool) {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly} {
		if at, err := time.ParseInLocation(layout, strings.Replace(text, " ", "T", 1), now.Location()); err == nil {
			return at, true
		}
	}
	for _, layout := range []string{time.TimeOnly, "15:04"} {
		if clock, err := time.Parse(layout, text); err == nil {
			at := time.Date(now.Year(), now.Month(), now.Day(), clock.Hour(), clock.Minute(), clock.Second(), 0, now.Location())
			if at.After(now) {
				at = at.AddDate(0, 0, -1)
			}
			return at, true
		}
	}
	at, err := time.Parse(notificationLayout, text)
	at = at.AddDate(now.UTC().Year(), 0, 0)
	if at.After(now) {
		at = at.AddDate(-1, 0, 0)
	}
	return at, err == nil
}
