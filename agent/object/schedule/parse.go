package schedule

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// An Error says what is wrong with a schedule, and the way out where there is one.
type Error struct{ Msg, Hint string }

func (e *Error) Error() string {
	if e.Hint == "" {
		return e.Msg
	}
	return e.Msg + ": " + e.Hint
}

// A field is one of the five that a schedule has.
type field struct {
	name        string
	first, last int
	names       []string // of the numbers from first on
}

var fields = [5]field{
	{name: "minute", last: 59},
	{name: "hour", last: 23},
	{name: "day of the month", first: 1, last: 31},
	{name: "month", first: 1, last: 12, names: strings.Fields("jan feb mar apr may jun jul aug sep oct nov dec")},
	{name: "weekday", last: 7, names: strings.Fields("sun mon tue wed thu fri sat")}, // 7 is Sunday, too
}

// short are the names of schedules.
var short = map[string]string{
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
	written := strings.Fields(text)
	if len(written) > 0 && strings.HasPrefix(written[0], "@") {
		long, known := short[strings.ToLower(written[0])]
		if !known || len(written) > 1 {
			return nil, &Error{fmt.Sprintf("there is no %s", clip(strings.Join(written, " "))), `want five fields, like "*/5 * * * *", or one of @hourly, @daily, @weekly, @monthly, @yearly`}
		}
		written = strings.Fields(long)
	}
	if len(written) > 0 && strings.Contains(written[0], "TZ=") {
		_, name, _ := strings.Cut(written[0], "=")
		return nil, &Error{"a schedule names no time zone", "write timeZone: " + clip(name) + " beside it"}
	}
	if len(written) != len(fields) {
		return nil, fieldsError(written)
	}
	s := &Schedule{zone: zone}
	var every [5]bool
	for i, to := range []*set{&s.minute, &s.hour, &s.day, &s.month, &s.weekday} {
		var err error
		if *to, every[i], err = parseField(&fields[i], written[i]); err != nil {
			return nil, err
		}
	}
	if s.weekday.has(7) {
		s.weekday |= 1
	}
	s.either = !every[2] && !every[4]
	s.elapsed = written[0][0] == '*' || written[1][0] == '*' || written[0][0] == '?' || written[1][0] == '?'
	return s, nil
}

// fieldsError tells of a wrong number of fields which five were probably meant.
func fieldsError(written []string) error {
	msg := fmt.Sprintf("want five fields (minute, hour, day of the month, month, weekday), and there are %d", len(written))
	if len(written) == 6 || len(written) == 7 { // other schedulers begin with seconds, and some end with a year
		meant := strings.Join(written[1:6], " ")
		if _, err := Parse(meant, time.UTC); err == nil {
			return &Error{msg, fmt.Sprintf("without seconds it is %q", meant)}
		}
	}
	return &Error{Msg: msg}
}

// parse reads a list of numbers, ranges and steps. every tells whether it leaves nothing out.
func (f *field) parse(text string) (all set, every bool, err error) {
	for part := range strings.SplitSeq(text, ",") {
		numbers, step, stepped := strings.Cut(part, "/")
		by := 1
		if stepped {
			if by, err = strconv.Atoi(step); err != nil || by < 1 || step[0] == '+' {
				return 0, false, f.error(part, fmt.Sprintf("%q is no step", clip(step)))
			}
		}
		first, last := f.first, f.last
		if f.last == 7 {
			last = 6
		}
		if numbers == "*" || numbers == "?" {
			every = every || by == 1
		} else {
			from, to, ranged := strings.Cut(numbers, "-")
			if first, err = f.number(from); err != nil {
				return 0, false, f.error(part, err.Error())
			}
			if ranged {
				if last, err = f.number(to); err != nil {
					return 0, false, f.error(part, err.Error())
				}
				if last == 0 && first > 0 && f.last == 7 {
					last = 7 // fri-sun
				}
			} else if !stepped {
				last = first
			}
			if last < first {
				return 0, false, f.error(part, "the range ends before it begins")
			}
		}
		for n := first; n <= last; n += min(by, f.last+1) { // a huge step must not overflow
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
		return 0, fmt.Errorf("%q is no number", clip(text))
	}
	if n < f.first || n > f.last {
		return 0, fmt.Errorf("%d is not within %d and %d", n, f.first, f.last)
	}
	return n, nil
}

func (f *field) error(part, why string) error {
	return &Error{Msg: fmt.Sprintf("%s %q: %s", f.name, clip(part), why)}
}

// clip shortens what a person wrote.
func clip(text string) string {
	if len(text) > 40 {
		return strings.ToValidUTF8(text[:37], "") + "..."
	}
	return text
}
