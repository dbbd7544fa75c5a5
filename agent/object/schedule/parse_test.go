package schedule

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/robfig/cron/v3"
)

func TestParseErrors(t *testing.T) {
	for text, want := range map[string]string{
		"":                                   "found 0",
		"0 3 * *":                            "found 4",
		"* */15 * * * *":                     `remove the seconds field and use "*/15 * * * *"`,
		"0 0 12 * * ? 2026":                  `remove the seconds field and use "0 12 * * ?"`,
		"a b c d e f":                        "found 6",
		"60 * * * *":                         `minute "60": 60 is not between 0 and 59`,
		"* 24 * * *":                         "hour",
		"0 0 0 * *":                          "not between 1 and 31",
		"0 0 * foo *":                        `"foo" is not a number`,
		"0 0 * * 8":                          "weekday",
		"0 0 * * 5-3":                        "the range ends before it starts",
		"*/0 * * * *":                        "not a valid step",
		"*/x * * * *":                        "not a valid step",
		"1-2-3 * * * *":                      "not a number",
		"+1 * * * *":                         "not a number",
		"1,,2 * * * *":                       "not a number",
		"0 0 L * *":                          "not a number",
		"@every":                             "takes one duration",
		"@every 1d":                          "not a positive duration",
		"@every -5m":                         "not a positive duration",
		"@reboot":                            "unknown schedule @reboot",
		"CRON_TZ=Asia/Tokyo 0 3 * * *":       "timeZone: Asia/Tokyo",
		strings.Repeat("9", 99) + " * * * *": "not a number",
	} {
		_, err := Parse(text, time.UTC)
		var parseErr *Error
		if !errors.As(err, &parseErr) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}

func TestParseEdgeCases(t *testing.T) {
	t.Parallel()
	monday := time.Date(2026, 1, 5, 0, 30, 0, 0, time.UTC)
	for text, want := range map[string]time.Time{
		"0 3 * * sun-sun":               time.Date(2026, 1, 11, 3, 0, 0, 0, time.UTC),
		"5/9223372036854775807 * * * *": time.Date(2026, 1, 5, 1, 5, 0, 0, time.UTC),
	} {
		s, err := Parse(text, time.UTC)
		if err != nil {
			t.Fatalf("Parse(%q): %v", text, err)
		}
		if got := s.Next(monday); !got.Equal(want) {
			t.Errorf("%q: next is %v, want %v", text, got, want)
		}
	}
}

func TestNeverDueSchedule(t *testing.T) {
	t.Parallel()
	for text, never := range map[string]bool{"0 0 31 2 *": true, "0 0 31 4,6,9,11 *": true, "0 0 29 2 *": false, "0 0 31 2 mon": false, "@every 1h": false} {
		s, err := Parse(text, time.UTC)
		if err != nil {
			t.Fatalf("Parse(%q): %v", text, err)
		}
		if next := s.Next(time.Unix(1_800_000_000, 0)); s.Never() != never || next.IsZero() != never {
			t.Errorf("%q: Never() = %v and next is %v, want never = %v", text, s.Never(), next, never)
		}
		if _, err := ParseBackup(text, time.UTC); never && err == nil {
			t.Errorf("%q is accepted as a backup schedule", text)
		}
	}
}

// Kubernetes computes the first due time from the creation time with robfig/cron, and each later
// due time from the previous one.
func TestIntervalsMatchKubernetes(t *testing.T) {
	t.Parallel()
	created := time.Date(2026, 3, 28, 22, 17, 41, 0, time.UTC)
	berlin, _ := Zone("Europe/Berlin") // Berlin's clocks change that night
	for _, text := range []string{"@every 90m", "@every 1h30m10s", "@every 1.9s", "@every 1ms", "@every 168h"} {
		reference, err := cron.ParseStandard(text)
		if err != nil {
			t.Fatal(err)
		}
		s, err := Parse(text, berlin)
		if err != nil {
			t.Fatal(err)
		}
		s = s.StartingAt(created)
		for last, i := created, 0; i < 5; i++ {
			want := reference.Next(last)
			if got, late := s.Next(last), s.Next(want.Add(-1)); !got.Equal(want) || !late.Equal(want) {
				t.Fatalf("%q after %v: got %v and %v, want %v", text, last, got, late, want)
			}
			last = want
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{"*/15 0-5,7 1/3 jan-mar mon", "@daily", "0 0 29 2 *", "* */15 * * * *", "TZ=UTC 0 0 * * *", "@every 90m", "0 0 31 2 *"} {
		f.Add(text, int64(1_800_000_000))
	}
	f.Fuzz(func(t *testing.T, text string, unix int64) {
		s, err := Parse(text, time.UTC)
		if err != nil {
			return
		}
		after := time.Unix(unix%(1<<33), 0)
		next := s.Next(after)
		if next.IsZero() != s.Never() || !s.Never() && !next.After(after) || s.Interval() == 0 && next.Second() != 0 {
			t.Errorf("%q: Next(%v) = %v, want a later due time, or zero if the schedule is never due", text, after, next)
		}
	})
}
