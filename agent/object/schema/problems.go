package schema

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// A Problem is one validation error of an object, without its position in a source file.
type Problem struct{ Path, Msg, Hint string }

// Problems collects the validation errors of one object.
type Problems struct{ List []Problem }

// Add records an error at path.
func (p *Problems) Add(path, format string, args ...any) {
	p.List = append(p.List, Problem{Path: path, Msg: fmt.Sprintf(format, args...)})
}

// Hint records an error at path, with a hint on how to fix it.
func (p *Problems) Hint(path, hint, format string, args ...any) {
	p.List = append(p.List, Problem{Path: path, Hint: hint, Msg: fmt.Sprintf(format, args...)})
}

// Terse shortens a message from Kubernetes' validation by removing the parser prefix and the
// trailing examples and regular expressions.
func Terse(message string) string {
	message, _, _ = strings.Cut(message, " (e.g. ")
	return strings.TrimPrefix(message, "unable to parse requirement: ")
}

// Each records one error for each message from a Kubernetes validation function.
func (p *Problems) Each(path, value string, messages []string) {
	for _, m := range messages {
		p.Add(path, "%s: %s", strconv.Quote(Clip(value)), Terse(m))
	}
}

// Keyed returns the path of a key in a map.
func Keyed(path, key string) string {
	if key != "" && strings.Trim(key, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_") == "" {
		return path + "." + key
	}
	return path + "[" + strconv.Quote(clipTo(key, 100)) + "]" // the prefix of an annotation can be long
}

// Indexed returns the path of an item of a list.
func Indexed(path string, i int) string { return path + "[" + strconv.Itoa(i) + "]" }

// Dotted returns the path of a field.
func Dotted(path, name string) string {
	if path == "" {
		return name
	}
	return path + "." + name
}

// Clip shortens user input for an error message.
func Clip(s string) string { return clipTo(s, 40) }

func clipTo(s string, limit int) string {
	if len(s) > limit {
		return strings.ToValidUTF8(s[:limit-3], "") + "..."
	}
	return s
}

// OneOf records an error unless value is one of allowed.
func (p *Problems) OneOf(path, value string, allowed ...string) {
	if !slices.Contains(allowed, value) {
		p.Add(path, "%q: must be %s", Clip(value), strings.Join(allowed, " or "))
	}
}

// Labels validates label keys and values.
func (p *Problems) Labels(set map[string]string, path string) {
	for _, key := range slices.Sorted(maps.Keys(set)) {
		keyPath := Keyed(path, key)
		p.Each(keyPath, key, validation.IsQualifiedName(key))
		p.Each(keyPath, set[key], validation.IsValidLabelValue(set[key]))
	}
}

// Between reports whether n is within the inclusive bounds, and records an error if it is not.
func (p *Problems) Between(path string, n, low, high int64) bool {
	switch {
	case n < low:
		p.Add(path, "%d is less than %d", n, low)
	case n > high:
		p.Add(path, "%d is greater than %d", n, high)
	default:
		return true
	}
	return false
}
