package schedule

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestWhatIsRefusedSaysWhatWasMeant(t *testing.T) {
	for text, want := range map[string]string{
		"":                                   "there are 0",
		"0 3 * *":                            "there are 4",
		"* */15 * * * *":                     `without seconds it is "*/15 * * * *"`,
		"0 0 12 * * ? 2026":                  `without seconds it is "0 12 * * ?"`,
		"a b c d e f":                        "there are 6",
		"60 * * * *":                         `minute "60": 60 is not within 0 and 59`,
		"* 24 * * *":                         "hour",
		"0 0 0 * *":                          "not within 1 and 31",
		"0 0 * foo *":                        `"foo" is no number`,
		"0 0 * * 8":                          "weekday",
		"0 0 * * 5-3":                        "ends before it begins",
		"*/0 * * * *":                        "no step",
		"*/x * * * *":                        "no step",
		"1-2-3 * * * *":                      "no number",
		"+1 * * * *":                         "no number",
		"1,,2 * * * *":                       "no number",
		"0 0 L * *":                          "no number",
		"0 0 31 2 *":                         "there is no such day",
		"0 0 31 4,6,9,11 *":                  "there is no such day",
		"@every 5m":                          "there is no @every 5m",
		"@reboot":                            "there is no @reboot",
		"CRON_TZ=Asia/Tokyo 0 3 * * *":       "timeZone: Asia/Tokyo",
		strings.Repeat("9", 99) + " * * * *": "no number",
	} {
		_, err := Parse(text, time.UTC)
		var told *Error
		if !errors.As(err, &told) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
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
			t.Fatalf("%q: %v", text, err)
		}
		if got := s.Next(monday); !got.Equal(want) {
			t.Errorf("%q: next is %v, want %v", text, got, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{"*/15 0-5,7 1/3 jan-mar mon", "@daily", "0 0 29 2 *", "* */15 * * * *", "TZ=UTC 0 0 * * *"} {
		f.Add(text, int64(1_800_000_000))
	}
	f.Fuzz(func(t *testing.T, text string, unix int64) {
		s, err := Parse(text, time.UTC)
		if err != nil {
			return
		}
		after := time.Unix(unix%(1<<33), 0)
		next := s.Next(after)
		if !next.After(after) || next.Second() != 0 {
			t.Errorf("%q: after %v comes %v", text, after, next)
		}
	})
}
