package cluster

import (
	"strings"
	"testing"
	"time"
)

func TestWindow(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ window, now, want string }{
		{"daily 03:00-05:00", "2026-03-04 02:00", "2026-03-04 03:00 2026-03-04 05:00"},
		{"daily 03:00-05:00", "2026-03-04 04:59", "2026-03-04 03:00 2026-03-04 05:00"},
		{"daily 03:00-05:00", "2026-03-04 05:00", "2026-03-05 03:00 2026-03-05 05:00"},
		{"Saturday,sun 03:00-05:00 Europe/Berlin", "2026-03-04 02:00", "2026-03-07 02:00 2026-03-07 04:00"},
		{"fri-mon 3:00-5:00", "2026-03-02 06:00", "2026-03-06 03:00 2026-03-06 05:00"},
		{"sat 23:00-01:00", "2026-03-08 00:30", "2026-03-07 23:00 2026-03-08 01:00"},
		{"sun 01:00-04:00 Europe/Berlin", "2026-03-28 12:00", "2026-03-29 00:00 2026-03-29 02:00"}, // clocks go forward
		{"03:00-05:00", "", "must be DAYS"},
		{"someday 03:00-05:00", "", "not a day"},
		{"mon- 03:00-05:00", "", "not a day"},
		{"mon 03:00", "", "not a range"},
		{"mon 03:00-25:00", "", "not a range"},
		{"mon 03:00-03:00", "", "at least 10 minutes"},
		{"mon 03:00-05:00 Mars/Olympus", "", "unknown time zone"},
	} {
		const layout = "2006-01-02 15:04"
		var got string
		if w, err := ParseWindow(tt.window); err != nil {
			got = err.Error()
		} else {
			now, _ := time.Parse(layout, tt.now)
			opens, closes := w.Next(now)
			got = opens.UTC().Format(layout) + " " + closes.UTC().Format(layout)
		}
		if !strings.Contains(got, tt.want) {
			t.Errorf("%q at %s: got %q, want %q", tt.window, tt.now, got, tt.want)
		}
	}
}
