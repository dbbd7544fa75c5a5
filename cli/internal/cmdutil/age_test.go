package cmdutil

import (
	"testing"
	"time"
)

func TestParseAge(t *testing.T) {
	t.Parallel()
	now := time.Date(2027, 1, 1, 8, 0, 0, 0, time.FixedZone("", 3600))
	for text, want := range map[string]time.Duration{
		"":                     0,
		"2d":                   48 * time.Hour,
		"-2h":                  2 * time.Hour,
		"2027-01-01T06:00:00Z": time.Hour,
		"2027-01-01 06:00:00":  2 * time.Hour,
		"2027-01-01T06:00":     2 * time.Hour,
		"2026-12-31":           32 * time.Hour,
		"03:00":                5 * time.Hour,
		"23:00:00":             9 * time.Hour,
		"Jan 1 03:00:00 UTC":   4 * time.Hour,
		"Dec 31 23:00:00 UTC":  8 * time.Hour,
		"2030-01-01":           time.Millisecond,
	} {
		if got, err := ParseAge("--since", text, now); got != want || err != nil {
			t.Errorf("ParseAge(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"-", "--2h", "12", "25:00", "2027-13-01", "soon"} {
		if got, err := ParseAge("--since", text, now); err == nil {
			t.Errorf("ParseAge(%q) = %v, want an error", text, got)
		}
	}
}
