package schedule

import "time"

// Passed returns the last due time in the interval (after, until] and the number of due times in
// it, counting up to limit. last is the zero time if there are none.
func (s *Schedule) Passed(after, until time.Time, limit int) (last time.Time, count int) {
	for next := s.Next(after); !next.IsZero() && !next.After(until); next = s.Next(next) {
		last = next
		count++
		if count == limit {
			return s.latest(last, until), count
		}
	}
	return last, count
}

// latest returns the last due time up to until, or known if there is no later one.
func (s *Schedule) latest(known, until time.Time) time.Time {
	const day = 24 * time.Hour
	for _, span := range []time.Duration{time.Hour, day, 32 * day, 366 * day, horizon * day} {
		from := until.Add(-span)
		found := false
		if from.Before(known) {
			from = known
		}
		for next := s.Next(from); !next.IsZero() && !next.After(until); next = s.Next(next) {
			known = next
			found = true
		}
		if found {
			break
		}
	}
	return known
}

// Before returns the last due time before t, or the zero time if there was none for years.
func (s *Schedule) Before(t time.Time) time.Time { return s.latest(time.Time{}, t.Add(-1)) }
