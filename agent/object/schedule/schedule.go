// Package schedule owns when something is due that a person has written as cron has it, in any
// time zone: pure functions, without a clock. What is due it leaves to others.
//
// When clocks change it does as Debian's cron does. A schedule that gives minute and hour runs
// once a day: a time that is skipped is due as soon as the skipped hour is over, and one that
// comes twice is due the first time. A schedule whose minute or hour begins with "*" goes by the
// time that has elapsed: it runs in both of two equal hours, and not in a skipped one.
package schedule

import (
	"math/bits"
	"time"
)

// A Schedule is the times at which something is due: whole minutes that match five fields, or
// fixed intervals.
type Schedule struct {
	minute, hour, day, month, weekday set
	either                            bool // day of the month and weekday are both given: one suffices
	elapsed                           bool // it goes by the time that has elapsed
	zone                              *time.Location

	interval time.Duration // whole seconds; if not 0, the fields are unused
	start    int64         // Unix time from which intervals count
}

// A set has a bit for each number of a field.
type set uint64

func (s set) has(n int) bool { return s>>n&1 == 1 }

// from returns the least number that is n or more.
func (s set) from(n int) (least int, ok bool) {
	least = bits.TrailingZeros64(uint64(s >> n << n))
	return least, least < 64
}

const (
	// horizon is how many days may pass between two times: there is no February 29 between 2096 and
	// 2104.
	horizon = 8*366 + 1
	// longestSkip is the most that clocks go forward for summer time. A longer skip is not made up
	// for: when an island changes sides of the date line, it has no such day.
	longestSkip = 3 * time.Hour
)

// Next returns the first time that is due after a moment, the zero time if there is none.
func (s *Schedule) Next(after time.Time) time.Time {
	if s.interval > 0 {
		return s.nextInterval(after)
	}
	if s.elapsed {
		return s.nextElapsed(after.Add(1))
	}
	wall := wallOf(after.In(s.zone)).Truncate(time.Minute)
	for {
		var ok bool
		if wall, ok = s.match(wall.Add(time.Minute)); !ok {
			return time.Time{}
		}
		if at, is := s.momentOf(wall); is && at.After(after) {
			return at
		}
	}
}

// Never reports whether the schedule names only days that do not exist, such as February 31.
func (s *Schedule) Never() bool {
	_, due := s.match(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC))
	return !due && s.interval == 0
}

// nextElapsed returns the first moment from t on at which the clocks show a time of the schedule.
func (s *Schedule) nextElapsed(t time.Time) time.Time {
	for t = t.In(s.zone); ; {
		wall := wallOf(t)
		if whole := wall.Truncate(time.Minute); whole.Before(wall) {
			wall = whole.Add(time.Minute)
		}
		wall, ok := s.match(wall)
		if !ok {
			return time.Time{}
		}
		at := wall.Add(-offset(t)).In(s.zone)
		_, end := bounds(t)
		if end.IsZero() || at.Before(end) {
			return at
		}
		t = end
	}
}

// momentOf returns the first moment at which clocks show a time, or that at which they were put
// forward past it. is is false if that was no change to summer time.
func (s *Schedule) momentOf(wall time.Time) (at time.Time, is bool) {
	t := wall.Add(-24 * time.Hour).In(s.zone) // it is earlier everywhere
	for {
		start, end := bounds(t)
		at = wall.Add(-offset(t)).In(s.zone)
		switch {
		case !end.IsZero() && !at.Before(end):
			t = end
		case at.Before(start):
			return start, offset(start)-offset(start.Add(-1)) <= longestSkip
		default:
			return at, true
		}
	}
}

// bounds returns from when to when the clocks of a zone are as far from UTC as at a moment; an end
// that is zero never comes. Go has each year of the future end after 365 days, so that on the last
// day of a leap year its end would be in the past.
func bounds(t time.Time) (start, end time.Time) {
	const day = 24 * time.Hour
	if start, end = t.ZoneBounds(); !end.IsZero() && !end.After(t) {
		end = t.Truncate(day).Add(day)
	}
	return start, end
}

// offset is how far the clocks are ahead of UTC at a moment.
func offset(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}

// wallOf returns what the clocks show at a moment, as a time in UTC: with it one can reckon as if
// they never changed.
func wallOf(t time.Time) time.Time { return t.Add(offset(t)).UTC() }

// match returns the first time from wall on that the fields ask for. It knows no changes of clocks.
func (s *Schedule) match(wall time.Time) (time.Time, bool) {
	year, month, day := wall.Date()
	today, hour, minute := time.Date(year, month, day, 0, 0, 0, 0, time.UTC), wall.Hour(), wall.Minute()
	for last := today.AddDate(0, 0, horizon); !today.After(last); hour, minute = 0, 0 {
		if !s.month.has(int(today.Month())) {
			today = time.Date(today.Year(), today.Month()+1, 1, 0, 0, 0, 0, time.UTC)
			continue
		}
		if s.on(today) {
			if h, m, ok := s.timeFrom(hour, minute); ok {
				return today.Add(time.Duration(h)*time.Hour + time.Duration(m)*time.Minute), true
			}
		}
		today = today.AddDate(0, 0, 1)
	}
	return time.Time{}, false
}

func (s *Schedule) on(date time.Time) bool {
	day, weekday := s.day.has(date.Day()), s.weekday.has(int(date.Weekday()))
	if s.either {
		return day || weekday
	}
	return day && weekday
}

// timeFrom returns the first time of a day from one on.
func (s *Schedule) timeFrom(hour, minute int) (h, m int, ok bool) {
	if h, ok = s.hour.from(hour); !ok {
		return 0, 0, false
	}
	if h == hour {
		if m, ok = s.minute.from(minute); ok {
			return h, m, true
		}
		if h, ok = s.hour.from(hour + 1); !ok {
			return 0, 0, false
		}
	}
	m, _ = s.minute.from(0)
	return h, m, true
}

// Upcoming returns the next times after a moment, up to n.
func (s *Schedule) Upcoming(after time.Time, n int) (out []time.Time) {
	for at := s.Next(after); !at.IsZero() && len(out) < n; at = s.Next(at) {
		out = append(out, at)
	}
	return out
}

// In returns a moment as the clocks of the schedule show it.
func (s *Schedule) In(t time.Time) time.Time { return t.In(s.zone) }

// ByElapsed tells whether the schedule goes by the time that has elapsed, as its minute or hour
// begins with "*".
func (s *Schedule) ByElapsed() bool { return s.elapsed }
