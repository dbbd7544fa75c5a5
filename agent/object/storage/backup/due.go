package backup

import (
	"time"
)

// maxMissed bounds how many times are counted that have passed.
const maxMissed = 100_000

// Due tells for which time a backup is due now, the zero time if none is, and when the next is.
// last is the time that the last one was due, zero if there was none: the first one is due at
// once, so that mistakes show. Of several times that have passed the newest counts; missed is how
// many others there were. After a clock that was ahead went back, the newest time that has passed by it is
// due: one that had its turn before finds its backup there, and times count on from it.
func (p *Plan) Due(last, now time.Time) (at, next time.Time, missed int) {
	if p.Schedule == nil {
		return at, next, 0
	}
	now, last = now.UTC(), last.UTC()
	if last.IsZero() {
		return now.Truncate(time.Second), p.Schedule.Next(now), 0
	}
	if last.After(now) {
		return p.before(now), p.Schedule.Next(now), 0
	}
	for next = p.Schedule.Next(last); !next.IsZero() && !next.After(now); next = p.Schedule.Next(next) {
		if !at.IsZero() {
			missed++
		}
		at = next
		if missed == maxMissed { // of a clock that was years behind
			return now.Truncate(time.Second), p.Schedule.Next(now), missed
		}
	}
	return at, next, missed
}

// before returns the newest time up to now, the zero time if there was none for years.
func (p *Plan) before(now time.Time) (at time.Time) {
	for span := time.Hour; span < 5*366*24*time.Hour && at.IsZero(); span *= 24 {
		for next := p.Schedule.Next(now.Add(-span)); !next.IsZero() && !next.After(now); next = p.Schedule.Next(next) {
			at = next
		}
	}
	return at
}

// Bounds of the time that a backup may take before it is overdue. Between them it is the interval
// of the schedule.
const (
	minGrace = 2 * time.Minute
	maxGrace = time.Hour
)

// Overdue reports whether a backup that became due at a time should have finished by now.
func (p *Plan) Overdue(due, now time.Time) bool {
	if p.Schedule == nil || due.IsZero() {
		return false
	}
	next := p.Schedule.Next(due)
	return now.Sub(due) > min(max(p.Schedule.Next(next).Sub(next), minGrace), maxGrace)
}

// VerifyDue reports whether the newest backup is due for verification.
func (p *Plan) VerifyDue(s *Status, now time.Time) bool {
	if p.Verify == nil || s.ID == "" || s.Problem != "" || s.Damage != "" {
		return false
	}
	if s.Verified.IsZero() || s.Verified.After(now) || s.VerifyProblem != "" {
		return true
	}
	next := p.Verify.Next(s.Verified)
	return !next.IsZero() && !next.After(now)
}

// ID names the backup of a time.
func ID(at time.Time) string { return at.UTC().Format("2006-01-02T150405Z") }
