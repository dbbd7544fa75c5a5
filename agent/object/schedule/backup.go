package schedule

import (
	"regexp"
	"strings"
	"time"
)

// ParseBackup parses a backup schedule. It rejects "@every" and schedules that are never due. It
// differs from [Parse] in two more ways that stored schedules rely on.
//
// First, it ignores empty list items, plus signs and the end of a range that starts with "*".
// Second, the schedule always follows elapsed time: when clocks change, a skipped time is not due
// and a repeated time is due twice.
func ParseBackup(text string, zone *time.Location) (*Schedule, error) {
	s, err := parse(text, zone, (*field).parseLenient)
	if err != nil {
		return nil, err
	}
	if s.Never() {
		return nil, &Error{"no such date", "none of the listed months has that day"}
	}
	if s.minute == 0 {
		return nil, &Error{Msg: "the list of minutes is empty"}
	}
	s.elapsed = true
	return s, nil
}

var (
	plusSign  = regexp.MustCompile(`(^|[-/])\+(\d)`)
	starRange = regexp.MustCompile(`^([*?])-[^/]*`)
)

func (f *field) parseLenient(text string) (all set, every bool, err error) {
	parts := strings.FieldsFunc(strings.ToLower(text), func(r rune) bool { return r == ',' })
	if len(parts) == 0 {
		return 0, false, nil
	}
	for i, part := range parts {
		parts[i] = starRange.ReplaceAllString(plusSign.ReplaceAllString(part, "$1$2"), "$1")
	}
	return f.parse(strings.Join(parts, ","))
}
