package backup

import (
	"time"
)

// maxMissed is the maximum number of missed times that are counted.
const maxMissed = 100_000

// Due returns the scheduled time of the backup that is due now, and the next scheduled time. at is
// the zero time if no backup is due. If several scheduled times have passed, the newest is due and
// missed counts the others.
//
// last is the scheduled time of the previous backup. If last is zero, the first backup is due
// immediately, so that configuration mistakes show up early. If last is in the future because the
// clock was set back, the newest time before now is due. A backup that already exists for that time
// is reused, and the schedule continues from there.
func (p *Plan) Due(last, now time.Time) (at, next time.Time, missed int) {
	if p.Schedule == nil {
		return at, next, 0
	}
	now = now.UTC()
	last = last.UTC()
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
		if missed == maxMissed { // the clock was years behind
			return now.Truncate(time.Second), p.Schedule.Next(now), missed
		}
	}
	return at, next, missed
}

// before returns the latest scheduled time up to now, or the zero time if there was none for years.
func (p *Plan) before(now time.Time) (at time.Time) {
	for span := time.Hour; span < 5*366*24*time.Hour && at.IsZero(); span *= 24 {
		for next := p.Schedule.Next(now.Add(-span)); !next.IsZero() && !next.After(now); next = p.Schedule.Next(next) {
			at = next
		}
	}
	return at
}

// A backup is overdue after one interval of its schedule. These constants bound that interval.
const (
	minGrace = 2 * time.Minute
	maxGrace = time.Hour
)

// Overdue reports whether a backup that became due at the given time should have finished by now.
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

// ID returns the ID of the backup scheduled at the given time.
func ID(at time.Time) string { return at.UTC().Format("2006-01-02T150405Z") }
