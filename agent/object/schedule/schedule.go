// Package schedule computes the due times of cron schedules in any time zone. It never reads the
// clock and does not run anything.
//
// Clock changes are handled as in Debian's cron. A schedule with a fixed minute and hour runs once
// a day: a skipped time is due as soon as the skipped hour is over, and a repeated time is due only
// the first time. A schedule whose minute or hour starts with "*" follows elapsed time: it runs in
// both occurrences of a repeated hour and not in a skipped one.
package schedule

import (
	"math/bits"
	"time"
)

// A Schedule is a set of due times: either the whole minutes that match five fields, or fixed
// intervals.
type Schedule struct {
	minute, hour, day, month, weekday set
	either                            bool // both day of month and weekday are restricted; either may match
	elapsed                           bool // follows elapsed time
	zone                              *time.Location

	interval time.Duration // whole seconds; if not 0, the fields are unused
	start    int64         // Unix time from which intervals count
}

// A set has one bit for each value of a field.
type set uint64

func (s set) has(n int) bool { return s>>n&1 == 1 }

// from returns the smallest value that is at least n.
func (s set) from(n int) (value int, ok bool) {
	value = bits.TrailingZeros64(uint64(s >> n << n))
	return value, value < 64
}

const (
	// horizon is the maximum number of days between two due times: there is no February 29 between
	// 2096 and 2104.
	horizon = 8*366 + 1
	// longestSkip is the largest forward clock change for daylight saving time. Scheduled times
	// within a longer skip do not run late: when a country moves across the date line, the skipped
	// day does not exist.
	longestSkip = 3 * time.Hour
)

// Next returns the first due time later than after, or the zero time if there is none.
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
		if at, exists := s.instantOf(wall); exists && at.After(after) {
			return at
		}
	}
}

// Never reports whether the schedule names only days that do not exist, such as February 31.
func (s *Schedule) Never() bool {
	_, due := s.match(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC))
	return !due && s.interval == 0
}

// nextElapsed returns the first instant at or after t whose wall-clock time matches the schedule.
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

// instantOf returns the first instant with the given wall-clock time or, if that time was skipped,
// the instant of the skip. ok is false if the skip was longer than a daylight saving change.
func (s *Schedule) instantOf(wall time.Time) (at time.Time, ok bool) {
	t := wall.Add(-24 * time.Hour).In(s.zone) // earlier than wall in every zone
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

// bounds returns the period around t in which the zone's UTC offset is constant. A zero end means
// that the offset never changes. For future years, Time.ZoneBounds ends the period after 365 days.
// On the last day of a leap year that end is not after t, so bounds corrects it.
func bounds(t time.Time) (start, end time.Time) {
	const day = 24 * time.Hour
	if start, end = t.ZoneBounds(); !end.IsZero() && !end.After(t) {
		end = t.Truncate(day).Add(day)
	}
	return start, end
}

// offset returns the UTC offset at t.
func offset(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}

// wallOf returns the wall-clock time at t as a UTC time, so that arithmetic on it is unaffected by
// clock changes.
func wallOf(t time.Time) time.Time { return t.Add(offset(t)).UTC() }

// match returns the first wall-clock time at or after wall that matches the fields. It ignores
// clock changes.
func (s *Schedule) match(wall time.Time) (time.Time, bool) {
	year, month, day := wall.Date()
	today := time.Date(year, month, day, 0, 0, 0, 0, time.UTC)
	hour := wall.Hour()
	minute := wall.Minute()
	for last := today.AddDate(0, 0, horizon); !today.After(last); hour, minute = 0, 0 {
		if !s.month.has(int(today.Month())) {
			today = time.Date(today.Year(), today.Month()+1, 1, 0, 0, 0, 0, time.UTC)
			continue
		}
		if s.matchesDate(today) {
			if h, m, ok := s.timeFrom(hour, minute); ok {
				return today.Add(time.Duration(h)*time.Hour + time.Duration(m)*time.Minute), true
			}
		}
		today = today.AddDate(0, 0, 1)
	}
	return time.Time{}, false
}

func (s *Schedule) matchesDate(date time.Time) bool {
	day := s.day.has(date.Day())
	weekday := s.weekday.has(int(date.Weekday()))
	if s.either {
		return day || weekday
	}
	return day && weekday
}

// timeFrom returns the first matching time of day at or after hour:minute.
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

// Upcoming returns up to n due times later than after.
func (s *Schedule) Upcoming(after time.Time, n int) (out []time.Time) {
	for at := s.Next(after); !at.IsZero() && len(out) < n; at = s.Next(at) {
		out = append(out, at)
	}
	return out
}

// In converts t to the schedule's time zone.
func (s *Schedule) In(t time.Time) time.Time { return t.In(s.zone) }

// FollowsElapsedTime reports whether the schedule follows elapsed time, because its minute or hour
// starts with "*".
func (s *Schedule) FollowsElapsedTime() bool { return s.elapsed }
