package schedule

import (
	"fmt"
	"time"
)

// parseInterval parses the duration in a schedule such as "@every 90m". As in Kubernetes, the
// duration is rounded down to whole seconds and is at least one second.
func parseInterval(words []string, zone *time.Location) (*Schedule, error) {
	const hint = `use a form such as "@every 90m" or "@every 1h30m"; the largest unit is h`
	if len(words) != 1 {
		return nil, &Error{"@every takes one duration", hint}
	}
	d, err := time.ParseDuration(words[0])
	if err != nil || d <= 0 {
		return nil, &Error{fmt.Sprintf("%q is not a positive duration", clip(words[0])), hint}
	}
	return &Schedule{interval: max(d.Truncate(time.Second), time.Second), elapsed: true, zone: zone}, nil
}

// Interval returns the duration of an "@every" schedule, or 0 for any other.
func (s *Schedule) Interval() time.Duration { return s.interval }

// StartingAt returns a schedule whose intervals count from start, so that it is first due one
// interval after start. start has no effect on a five-field schedule.
func (s *Schedule) StartingAt(start time.Time) *Schedule {
	out := *s
	out.start = start.Unix()
	return &out
}

func (s *Schedule) nextInterval(after time.Time) time.Time {
	step := int64(s.interval / time.Second)
	passed := max(after.Unix()-s.start, 0) / step
	return time.Unix(s.start+(passed+1)*step, 0).In(s.zone)
}
