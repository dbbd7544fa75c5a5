package backup

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // for robfig/cron on hosts without zone files

	"github.com/robfig/cron/v3"
)

func TestParseSchedule(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"TZ=UTC", "CRON_TZ=", "TZ=UTC ", "TZ=Nowhere/City 0 3 * * *", "TZ=UTC TZ=UTC 0 3 * * *",
		"@every 1h", "TZ=UTC @every soon", ", * * * *", "0 , * * *", "0 0 , * *", "1+2 * * * *",
	} {
		if _, err := parseSchedule(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
	s, err := parseSchedule("0 3 * * 7")
	if err != nil {
		t.Fatal(err)
	}
	monday, sunday := time.Date(2026, 1, 5, 0, 0, 0, 0, time.UTC), time.Date(2026, 1, 11, 3, 0, 0, 0, time.UTC)
	if got := s.Next(monday); !got.Equal(sunday) {
		t.Errorf("weekday 7: next is %v, want %v", got, sunday)
	}
}

// Released builds parse backup schedules with robfig/cron. Every schedule that they accept must
// have the same due times here.
func TestSchedulesMatchRobfig(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	field := func(values ...string) string {
		parts := make([]string, 1+random.IntN(5)/3)
		for i := range parts {
			a, b := pick(values...), pick(values...)
			parts[i] = pick("*", "*", "?", a, a, a, "+"+a, a+"-"+b, a+"-"+b, "*-"+b, "")
			parts[i] += pick("", "", "", "", "", "", "/1", "/2", "/+3", "/9223372036854775807")
		}
		return strings.Join(parts, ",")
	}
	starts := []time.Time{
		time.Date(2026, 3, 7, 23, 59, 59, 5e8, time.UTC), // before clocks change in New York
		time.Date(2026, 10, 31, 12, 0, 0, 0, time.UTC),
		time.Date(2026, 3, 28, 12, 0, 0, 0, time.UTC), // before clocks change in Berlin
		time.Date(2026, 10, 24, 12, 0, 0, 0, time.UTC),
		time.Date(2028, 2, 28, 0, 0, 0, 0, time.UTC),
	}
	texts := []string{"0 3 , * mon", "0 3 15 * ,", "0 3 * * 0-0", "TZ=Europe/Berlin 30 2 * * *"}
	for range 3000 {
		text := strings.Join([]string{
			field("0", "05", "30", "59"), field("0", "1", "2", "23"), field("1", "8", "29", "31"),
			field("1", "FEB", "mar", "10", "11"), field("0", "sun", "1", "Fri", "6"),
		}, " ")
		if random.IntN(10) == 0 {
			text = pick("@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly", "@every 90m", "@every 1.5s", "@every -1h")
		}
		texts = append(texts, pick("", "", "TZ=UTC ", "TZ= ", "TZ=Local ", "TZ=Europe/Berlin  ", "CRON_TZ=America/New_York ", "TZ=Asia/Kolkata ")+text)
	}
	compared := 0
	for _, text := range texts {
		want, err := cron.ParseStandard(text)
		if err != nil || strings.HasPrefix(text, "@every") || want.Next(time.Unix(0, 0).UTC()).IsZero() {
			continue
		}
		compared++
		got, err := parseSchedule(text)
		if err != nil {
			t.Fatalf("parseSchedule(%q): %v", text, err)
		}
		for _, at := range starts {
			for range 4 {
				next := want.Next(at)
				if next.IsZero() { // robfig/cron searches only five years ahead
					break
				}
				if gotNext := got.Next(at); !gotNext.Equal(next) || gotNext.Location() != time.UTC {
					t.Fatalf("%q after %v: got %v, want %v", text, at, gotNext, next)
				}
				at = next
			}
		}
	}
	if compared < len(texts)/10 {
		t.Errorf("only %d of %d schedules were valid", compared, len(texts))
	}
}
