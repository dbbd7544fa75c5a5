package schedule

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func mustParse(t testing.TB, text, zone string) *Schedule {
	t.Helper()
	z, ok := Zone(zone)
	if !ok {
		t.Fatalf("unknown zone %s", zone)
	}
	s, err := Parse(text, z)
	if err != nil {
		t.Fatalf("Parse(%q): %v", text, err)
	}
	return s
}

func TestNext(t *testing.T) {
	for _, tt := range []struct{ text, zone, after, want string }{
		{"*/15 * * * *", "", "2026-12-21 10:00:00", "12-21 10:15, 12-21 10:30, 12-21 10:45, 12-21 11:00"},
		{"*/15 * * * *", "", "2026-12-21 10:14:59", "12-21 10:15, 12-21 10:30"},
		{"0 3 * * *", "", "2026-12-21 03:00:00", "12-22 03:00, 12-23 03:00"},
		{"0 9-17/4 * * mon-fri", "", "2026-12-25 12:00:00", "12-25 13:00, 12-25 17:00, 12-28 09:00"},
		{"0 0 * * 7", "", "2026-12-21 00:00:00", "12-27 00:00, 01-03 00:00"},
		{"0 0 * * FRI-SUN", "", "2026-12-21 00:00:00", "12-25 00:00, 12-26 00:00, 12-27 00:00, 01-01 00:00"},
		{"0 4 13 * 5", "", "2026-12-12 00:00:00", "12-13 04:00, 12-18 04:00, 12-25 04:00"}, // not only Friday the 13th
		{"0 0 */2 * mon", "", "2026-12-20 12:00:00", "12-21 00:00, 12-23 00:00"},           // as Kubernetes interprets it
		{"0 0 29 2 *", "", "2096-03-01 00:00:00", "02-29 00:00"},
		{"@monthly", "", "2026-12-21 00:00:00", "01-01 00:00, 02-01 00:00"},
		{"5/20 1 1 jan *", "", "2026-12-21 00:00:00", "01-01 01:05, 01-01 01:25, 01-01 01:45"},

		// Clocks go from 02:00 to 03:00 on March 29, and from 03:00 back to 02:00 on October 25.
		{"30 2 * * *", "Europe/Berlin", "2026-03-28 00:00:00", "03-28 02:30 +01, 03-29 03:00 +02, 03-30 02:30 +02"},
		{"0 2 * * *", "Europe/Berlin", "2026-10-23 12:00:00", "10-24 02:00 +02, 10-25 02:00 +02, 10-26 02:00 +01"},
		{"0,30 2,3 * * *", "Europe/Berlin", "2026-03-29 00:00:00", "03-29 03:00 +02, 03-29 03:30 +02, 03-30 02:00 +02"},
		{"30 * * * *", "Europe/Berlin", "2026-10-24 22:00:00", "10-25 00:30 +02, 10-25 01:30 +02, 10-25 02:30 +02, 10-25 02:30 +01, 10-25 03:30 +01"},
		{"30 * * * *", "Europe/Berlin", "2026-03-29 00:00:00", "03-29 01:30 +01, 03-29 03:30 +02"},
		{"* 2 * * *", "Europe/Berlin", "2026-03-29 00:00:00", "03-30 02:00 +02, 03-30 02:01 +02"},
		{"0 2 * * *", "America/New_York", "2026-11-01 00:00:00", "11-01 02:00 -05, 11-02 02:00 -05"},
		{"30 1 * * *", "America/New_York", "2026-11-01 00:00:00", "11-01 01:30 -04, 11-02 01:30 -05"},
		{"15 2 * * *", "Australia/Lord_Howe", "2026-10-02 16:00:00", "10-04 02:30 +11, 10-05 02:15 +11"}, // a half-hour change
		{"*/30 * * * *", "Europe/Berlin", "2040-12-31 22:45:00", "01-01 00:00 +01, 01-01 00:30 +01"},     // last day of a leap year
		{"0 2 * * *", "Pacific/Apia", "2011-12-29 00:00:00", "12-29 02:00 -10, 12-31 02:00 +14"},         // there was no 30th
	} {
		s := mustParse(t, tt.text, tt.zone)
		at, err := time.Parse(time.DateTime, tt.after)
		if err != nil {
			t.Fatal(err)
		}
		layout := "01-02 15:04"
		if tt.zone != "" {
			layout += " -07"
		}
		var got []string
		for range strings.Split(tt.want, ", ") {
			at = s.Next(at)
			got = append(got, at.Format(layout))
		}
		if got := strings.Join(got, ", "); got != tt.want {
			t.Errorf("%q in %q after %s:\n got %s\nwant %s", tt.text, tt.zone, tt.after, got, tt.want)
		}
	}
}

// dueBruteForce is a reference implementation. It checks the wall clock every minute between from
// and to. A time that the clock skips is due immediately after the skip.
func dueBruteForce(s *Schedule, from, to time.Time) (out []time.Time) {
	wallAt := func(t time.Time) time.Time { return wallOf(t.In(s.zone)) }
	seen := wallAt(from)
	for t := from.Add(time.Minute); !t.After(to); t = t.Add(time.Minute) {
		wall := wallAt(t)
		due := false
		matches := func(w time.Time) bool {
			return s.minute.has(w.Minute()) && s.hour.has(w.Hour()) && s.month.has(int(w.Month())) && s.matchesDate(w)
		}
		switch {
		case s.elapsed || wall.Sub(seen) > 3*time.Hour+time.Minute:
			due = matches(wall)
		default: // nothing is due while wall-clock times repeat
			for w := seen.Add(time.Minute); !w.After(wall); w = w.Add(time.Minute) {
				due = due || matches(w)
			}
		}
		if due {
			out = append(out, t)
		}
		if wall.After(seen) {
			seen = wall
		}
	}
	return out
}

// checkChange compares the due times around a clock change with dueBruteForce.
func checkChange(t interface{ Fatalf(string, ...any) }, s *Schedule, text string, change time.Time) {
	from := change.Add(-26 * time.Hour).Truncate(time.Minute)
	to := change.Add(26 * time.Hour)
	var got []time.Time
	for at := s.Next(from); !at.IsZero() && !at.After(to); at = s.Next(at) {
		if len(got) > 0 && !at.After(got[len(got)-1]) {
			t.Fatalf("%s, %q: Next returned %v after %v, want a later time", s.zone, text, at, got[len(got)-1])
		}
		got = append(got, at)
	}
	if want := dueBruteForce(s, from, to); !slices.EqualFunc(got, want, time.Time.Equal) {
		t.Fatalf("%s, %q around %v:\n got %v\nwant %v", s.zone, text, change, got, want)
	}
	if last, n := s.Passed(from, to, len(got)+1); n != len(got) || n > 0 && !last.Equal(got[n-1]) {
		t.Fatalf("%s, %q: Passed = %d times, last at %v; want %v", s.zone, text, n, last, got)
	}
}

// changes returns the clock changes of a zone in a year.
func changes(zone *time.Location, year int) (out []time.Time) {
	for t := time.Date(year, 1, 1, 0, 0, 0, 0, zone); ; {
		_, end := bounds(t)
		if end.IsZero() || end.Year() > year {
			return out
		}
		if offset(end) != offset(end.Add(-1)) {
			out = append(out, end)
		}
		t = end
	}
}

func TestDailyScheduleAcrossClockChanges(t *testing.T) {
	count := 0
	for _, name := range ZoneNames() {
		zone, ok := Zone(name)
		if !ok {
			t.Fatalf("cannot load zone %s", name)
		}
		for _, change := range changes(zone, 2026) {
			count++
			skipped := wallOf(change.Add(-1)).Add(30 * time.Minute)
			again := wallOf(change).Add(15 * time.Minute)
			for _, wall := range []time.Time{skipped, again} {
				text := fmt.Sprintf("%d %d * * *", wall.Minute(), wall.Hour())
				s, err := Parse(text, zone)
				if err != nil {
					t.Fatal(err)
				}
				checkChange(t, s, text, change)
			}
		}
	}
	if count < 200 {
		t.Errorf("got %d clock changes, want at least 200", count)
	}
}

func TestNextMatchesBruteForce(t *testing.T) {
	names := ZoneNames()
	part := func(t *rapid.T, name string, first, last int) string {
		n := rapid.IntRange(first, last)
		switch rapid.IntRange(0, 4).Draw(t, name+" kind") {
		case 0:
			return "*"
		case 1:
			return fmt.Sprintf("*/%d", 1+n.Draw(t, name))
		case 2:
			a, b := n.Draw(t, name), n.Draw(t, name)
			return fmt.Sprintf("%d-%d/%d", min(a, b), max(a, b), 1+n.Draw(t, name))
		default:
			return fmt.Sprintf("%d,%d", n.Draw(t, name), n.Draw(t, name))
		}
	}
	testtier.Check(t, func(t *rapid.T) {
		zone, _ := Zone(rapid.SampledFrom(names).Draw(t, "zone"))
		text := part(t, "minute", 0, 59) + " " + part(t, "hour", 0, 23) + " " + rapid.SampledFrom([]string{"* * *", "* * 0", "*/2 * *", "1-15 * 6"}).Draw(t, "days")
		s, err := Parse(text, zone)
		if err != nil {
			t.Fatalf("Parse(%q): %v", text, err)
		}
		for _, change := range changes(zone, rapid.IntRange(1973, 2100).Draw(t, "year")) {
			checkChange(t, s, text, change)
		}
	})
}

func TestPassedFindsLastBeyondLimit(t *testing.T) {
	from := time.Date(1970, 1, 1, 0, 0, 0, 0, time.UTC) // a clock that was never set
	until := time.Date(2026, 12, 21, 10, 7, 30, 0, time.UTC)
	for text, want := range map[string]string{
		"* * * * *": "2026-12-21 10:07", "*/5 * * * *": "2026-12-21 10:05", "0 3 * * *": "2026-12-21 03:00",
		"0 0 1 * *": "2026-12-01 00:00", "0 0 1 8 *": "2026-08-01 00:00", "0 0 29 2 *": "2024-02-29 00:00",
	} {
		last, n := mustParse(t, text, "").Passed(from, until, 10)
		if got := last.Format("2006-01-02 15:04"); got != want || n != 10 {
			t.Errorf("%q: got last %s and count %d, want %s and 10", text, got, n, want)
		}
	}
}
