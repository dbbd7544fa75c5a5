// Package timewindow parses the weekly periods in which reboots and updates may take place.
package timewindow

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A Window is a period of time that recurs on some days of the week.
type Window struct {
	days     [7]bool // on which it opens, by time.Weekday
	from, to int     // minutes after midnight
	zone     *time.Location
}

// minWindow is the length of the shortest window, in minutes.
const minWindow = 10

// Parse parses "DAYS HH:MM-HH:MM [ZONE]". DAYS is "daily" or a list such as "mon-wed,sat". The
// default zone is UTC. A window that ends before it starts ends on the next day.
func Parse(text string, findZone func(name string) (*time.Location, bool)) (*Window, error) {
	words := strings.Fields(text)
	if len(words) < 2 || len(words) > 3 {
		return nil, errors.New("must be DAYS HH:MM-HH:MM [ZONE]")
	}
	w := &Window{zone: time.UTC}
	if err := w.parseDays(strings.ToLower(words[0])); err != nil {
		return nil, err
	}
	first, last, _ := strings.Cut(words[1], "-")
	from, fromErr := time.Parse("15:04", first)
	to, toErr := time.Parse("15:04", last)
	if fromErr != nil || toErr != nil {
		return nil, fmt.Errorf("%q is not a range of times such as 03:00-05:00", words[1])
	}
	w.from = from.Hour()*60 + from.Minute()
	w.to = to.Hour()*60 + to.Minute()
	if w.to < w.from {
		w.to += 24 * 60
	}
	if w.to-w.from < minWindow {
		return nil, fmt.Errorf("must last at least %d minutes", minWindow)
	}
	if len(words) == 3 {
		var ok bool
		if w.zone, ok = findZone(words[2]); !ok {
			return nil, fmt.Errorf("unknown time zone %q", words[2])
		}
	}
	return w, nil
}

func (w *Window) parseDays(text string) error {
	if text == "daily" {
		text = "sun-sat"
	}
	names := []string{"sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"}
	number := func(word string) int {
		return slices.IndexFunc(names, func(name string) bool { return word == name || word == name[:3] })
	}
	for part := range strings.SplitSeq(text, ",") {
		first, last, isRange := strings.Cut(part, "-")
		if !isRange {
			last = first
		}
		from, to := number(first), number(last)
		if from < 0 || to < 0 {
			return fmt.Errorf("%q is not a day or a range of days such as sat or mon-fri", part)
		}
		for w.days[to] = true; from != to; from = (from + 1) % 7 {
			w.days[from] = true
		}
	}
	return nil
}

// Next returns the first occurrence of the window that ends after now. It may have opened already.
func (w *Window) Next(now time.Time) (opens, closes time.Time) {
	year, month, today := now.In(w.zone).Date()
	for day := today - 1; ; day++ {
		opens, closes = time.Date(year, month, day, 0, w.from, 0, 0, w.zone), time.Date(year, month, day, 0, w.to, 0, 0, w.zone)
		if w.days[time.Date(year, month, day, 12, 0, 0, 0, time.UTC).Weekday()] && closes.After(now) && closes.After(opens) {
			return opens, closes
		}
	}
}
