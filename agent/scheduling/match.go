package scheduling

import (
	"slices"
	"strconv"
	"strings"
)

// Op is the operator of a Match.
type Op uint8

const (
	In Op = iota
	NotIn
	Exists
	Missing
	Greater // compares with the single value, as integers
	Less
)

// Match is a requirement on one label.
type Match struct {
	Key    string
	Op     Op
	Values []string
}

func (m *Match) matches(labels map[string]string) bool {
	value, ok := labels[m.Key]
	switch m.Op {
	case In:
		return ok && slices.Contains(m.Values, value)
	case NotIn:
		return !ok || !slices.Contains(m.Values, value)
	case Exists:
		return ok
	case Missing:
		return !ok
	case Greater:
		return ok && compareNumbers(value, m.Values[0]) > 0
	case Less:
		return ok && compareNumbers(value, m.Values[0]) < 0
	}
	return false
}

// compareNumbers compares two integers. It returns 0 if either is not an integer.
func compareNumbers(a, b string) int {
	x, err := strconv.ParseInt(a, 10, 64)
	if err != nil {
		return 0
	}
	y, err := strconv.ParseInt(b, 10, 64)
	switch {
	case err != nil:
		return 0
	case x < y:
		return -1
	case x > y:
		return 1
	}
	return 0
}

func (m *Match) String() string {
	values := strings.Join(m.Values, ", ")
	single := len(m.Values) == 1
	switch m.Op {
	case In:
		if single {
			return m.Key + "=" + values
		}
		return m.Key + " in (" + values + ")"
	case NotIn:
		if single {
			return m.Key + "!=" + values
		}
		return m.Key + " not in (" + values + ")"
	case Exists:
		return "label " + m.Key
	case Missing:
		return "no label " + m.Key
	case Greater:
		return m.Key + ">" + values
	}
	return m.Key + "<" + values
}

// matchesAll reports whether labels satisfy every requirement.
func matchesAll(all []Match, labels map[string]string) bool {
	for i := range all {
		if !all[i].matches(labels) {
			return false
		}
	}
	return true
}

func matchText(all []Match) string {
	out := make([]string, len(all))
	for i := range all {
		out[i] = all[i].String()
	}
	return strings.Join(out, " and ")
}
