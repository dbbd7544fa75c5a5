package scheduling

import (
	"slices"
	"strconv"
	"strings"
)

// An Op compares a label with the values of a Match.
type Op uint8

const (
	In Op = iota
	NotIn
	Exists
	Missing
	Greater // than the only value, both as whole numbers
	Less
)

// A Match is a condition on one label.
type Match struct {
	Key    string
	Op     Op
	Values []string
}

func (m *Match) has(labels map[string]string) bool {
	have, there := labels[m.Key]
	switch m.Op {
	case In:
		return there && slices.Contains(m.Values, have)
	case NotIn:
		return !there || !slices.Contains(m.Values, have)
	case Exists:
		return there
	case Missing:
		return !there
	case Greater:
		return there && compareNumbers(have, m.Values[0]) > 0
	case Less:
		return there && compareNumbers(have, m.Values[0]) < 0
	}
	return false
}

// compareNumbers is 0 unless both are whole numbers.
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
	one := len(m.Values) == 1
	switch m.Op {
	case In:
		if one {
			return m.Key + "=" + values
		}
		return m.Key + " in (" + values + ")"
	case NotIn:
		if one {
			return m.Key + "!=" + values
		}
		return m.Key + " not in (" + values + ")"
	case Exists:
		return "a label " + m.Key
	case Missing:
		return "no label " + m.Key
	case Greater:
		return m.Key + ">" + values
	}
	return m.Key + "<" + values
}

// matchesAll tells whether labels meet every condition.
func matchesAll(all []Match, labels map[string]string) bool {
	for i := range all {
		if !all[i].has(labels) {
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
