package schedule

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// An Error describes an invalid schedule, with an optional hint on how to fix it.
type Error struct{ Msg, Hint string }

func (e *Error) Error() string {
	if e.Hint == "" {
		return e.Msg
	}
	return e.Msg + ": " + e.Hint
}

// A field describes one of a schedule's five fields.
type field struct {
	name        string
	first, last int
	names       []string // names of the values, starting at first
}

var fields = [5]field{
	{name: "minute", last: 59},
	{name: "hour", last: 23},
	{name: "day of the month", first: 1, last: 31},
	{name: "month", first: 1, last: 12, names: strings.Fields("jan feb mar apr may jun jul aug sep oct nov dec")},
	{name: "weekday", last: 7, names: strings.Fields("sun mon tue wed thu fri sat")}, // 7 also means Sunday
}

// descriptors maps the predefined schedules to their five-field form.
var descriptors = map[string]string{
	"@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@monthly": "0 0 1 * *", "@weekly": "0 0 * * 0",
	"@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@hourly": "0 * * * *",
}

// Parse parses a schedule such as "30 3 * * mon-fri", "@daily" or "@every 90m", with its times in
// zone. The schedule may be one that is never due. Errors are of type *Error.
func Parse(text string, zone *time.Location) (*Schedule, error) {
	if words := strings.Fields(text); len(words) > 0 && strings.EqualFold(words[0], "@every") {
		return parseInterval(words[1:], zone)
	}
	return parse(text, zone, (*field).parse)
}

// A fieldParser parses one field of a schedule.
type fieldParser func(f *field, text string) (all set, every bool, err error)

func parse(text string, zone *time.Location, parseField fieldParser) (*Schedule, error) {
	words := strings.Fields(text)
	if len(words) > 0 && strings.HasPrefix(words[0], "@") {
		long, known := descriptors[strings.ToLower(words[0])]
		if !known || len(words) > 1 {
			return nil, &Error{fmt.Sprintf("unknown schedule %s", clip(strings.Join(words, " "))), `use five fields, such as "*/5 * * * *", or one of @hourly, @daily, @weekly, @monthly, @yearly`}
		}
		words = strings.Fields(long)
	}
	if len(words) > 0 && strings.Contains(words[0], "TZ=") {
		_, name, _ := strings.Cut(words[0], "=")
		return nil, &Error{"a schedule cannot include a time zone", "set timeZone: " + clip(name) + " instead"}
	}
	if len(words) != len(fields) {
		return nil, fieldsError(words)
	}
	s := &Schedule{zone: zone}
	var every [5]bool
	for i, to := range []*set{&s.minute, &s.hour, &s.day, &s.month, &s.weekday} {
		var err error
		if *to, every[i], err = parseField(&fields[i], words[i]); err != nil {
			return nil, err
		}
	}
	if s.weekday.has(7) {
		s.weekday |= 1
	}
	s.either = !every[2] && !every[4]
	s.elapsed = words[0][0] == '*' || words[1][0] == '*' || words[0][0] == '?' || words[1][0] == '?'
	return s, nil
}

// fieldsError reports a wrong number of fields and suggests the five that were probably intended.
func fieldsError(words []string) error {
	msg := fmt.Sprintf("expected five fields (minute, hour, day of the month, month, weekday), found %d", len(words))
	if len(words) == 6 || len(words) == 7 { // other schedulers start with seconds, and some end with a year
		suggestion := strings.Join(words[1:6], " ")
		if _, err := Parse(suggestion, time.UTC); err == nil {
			return &Error{msg, fmt.Sprintf("remove the seconds field and use %q", suggestion)}
		}
	}
	return &Error{Msg: msg}
}

// parse parses a list of numbers, ranges and steps. every reports whether the list has an
// unrestricted wildcard.
func (f *field) parse(text string) (all set, every bool, err error) {
	for part := range strings.SplitSeq(text, ",") {
		numbers, step, hasStep := strings.Cut(part, "/")
		stepSize := 1
		if hasStep {
			if stepSize, err = strconv.Atoi(step); err != nil || stepSize < 1 || step[0] == '+' {
				return 0, false, f.error(part, fmt.Sprintf("%q is not a valid step", clip(step)))
			}
		}
		first := f.first
		last := f.last
		if f.last == 7 {
			last = 6
		}
		if numbers == "*" || numbers == "?" {
			every = every || stepSize == 1
		} else {
			from, to, isRange := strings.Cut(numbers, "-")
			if first, err = f.number(from); err != nil {
				return 0, false, f.error(part, err.Error())
			}
			if isRange {
				if last, err = f.number(to); err != nil {
					return 0, false, f.error(part, err.Error())
				}
				if last == 0 && first > 0 && f.last == 7 {
					last = 7 // fri-sun
				}
			} else if !hasStep {
				last = first
			}
			if last < first {
				return 0, false, f.error(part, "the range ends before it starts")
			}
		}
		for n := first; n <= last; n += min(stepSize, f.last+1) { // a huge step must not overflow
			all |= 1 << n
		}
	}
	return all, every, nil
}

func (f *field) number(text string) (int, error) {
	for i, name := range f.names {
		if strings.EqualFold(text, name) {
			return f.first + i, nil
		}
	}
	n, err := strconv.Atoi(text)
	if err != nil || text[0] == '+' || text[0] == '-' {
		return 0, fmt.Errorf("%q is not a number", clip(text))
	}
	if n < f.first || n > f.last {
		return 0, fmt.Errorf("%d is not between %d and %d", n, f.first, f.last)
	}
	return n, nil
}

func (f *field) error(part, why string) error {
	return &Error{Msg: fmt.Sprintf("%s %q: %s", f.name, clip(part), why)}
}

// clip shortens user input for an error message.
func clip(text string) string {
	if len(text) > 40 {
		return strings.ToValidUTF8(text[:37], "") + "..."
	}
	return text
}
