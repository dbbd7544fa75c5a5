package backup

import (
	"fmt"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/schedule"
)

// A Schedule determines when backups are due.
type Schedule interface {
	// Next returns the first due time later than after, in UTC, or the zero time if there is none.
	Next(after time.Time) time.Time
}

type cronSchedule struct{ schedule *schedule.Schedule }

func (s cronSchedule) Next(after time.Time) time.Time { return s.schedule.Next(after).UTC() }

// An interval is a schedule with a constant delay of whole seconds.
type interval time.Duration

func (d interval) Next(after time.Time) time.Time {
	return after.Truncate(time.Second).Add(time.Duration(d)).UTC()
}

// parseSchedule parses the value of AnnotationSchedule. It returns nil for "never".
func parseSchedule(text string) (Schedule, error) {
	if text == never {
		return nil, nil
	}
	s, err := parseCron(text)
	if err != nil {
		return nil, fmt.Errorf(`%w; use a cron schedule such as "0 3 * * *" (daily at 03:00 UTC), or "never"`, err)
	}
	return s, nil
}

func parseCron(text string) (Schedule, error) {
	zone := time.UTC
	if strings.HasPrefix(text, "TZ=") || strings.HasPrefix(text, "CRON_TZ=") {
		prefix, rest, _ := strings.Cut(text, " ")
		_, name, _ := strings.Cut(prefix, "=")
		var err error
		if zone, err = loadZone(name); err != nil {
			return nil, err
		}
		text = strings.TrimSpace(rest)
		// Released builds accept @every only after a time zone, so stored schedules may have this
		// form.
		if every, ok := strings.CutPrefix(text, "@every "); ok {
			d, err := time.ParseDuration(every)
			if err != nil {
				return nil, err
			}
			return interval(max(d.Truncate(time.Second), time.Second)), nil
		}
	}
	s, err := schedule.ParseBackup(text, zone)
	if err != nil {
		return nil, err
	}
	return cronSchedule{s}, nil
}

// loadZone prefers the embedded zones, which are the same on all nodes. Stored schedules may also
// name a zone that only the host has, such as posix/Europe/Berlin.
func loadZone(name string) (*time.Location, error) {
	if name == "Local" { // the result must not depend on which node leads
		return time.UTC, nil
	}
	if zone, ok := schedule.Zone(name); ok {
		return zone, nil
	}
	return time.LoadLocation(name)
}
