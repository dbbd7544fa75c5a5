// Package inputsize measures user input before it is decoded. A few kilobytes of YAML, JSON or
// protobuf can need gigabytes of memory afterwards: aliases repeat values, an empty list item
// becomes a large struct, and nesting multiplies paths and copies.
package inputsize

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Limits on one object or patch.
const (
	MaxBytes  = 3 << 20
	MaxValues = 100_000
	MaxDepth  = 128
	MaxMemory = 128 << 20 // see [Size.Memory]
)

// The memory that a write needs at its peak, in bytes. A write holds several forms of an object at
// once: the text, structs or maps, the sets of field managers, and the stored row.
// BenchmarkLargeWrites in package api measures it.
const (
	perByte    = 16
	perValue   = 640
	perMapping = 1536 // in addition, for a mapping or a null
	perItem    = 1024 // in addition, for a mapping or a null in a list, which becomes a struct
)

// A Size describes input as a decoder will see it. An alias counts each time it is used.
type Size struct {
	Bytes    int // of keys and scalars
	Values   int
	Mappings int // includes nulls, which a default can turn into mappings
	Depth    int

	extra  int // memory for list items, paths and escapes
	nested int // the sum of the bytes of each value times its depth
}

// An Error reports input that exceeds a limit.
type Error struct {
	Problem string // a predicate, such as "is nested too deeply"
}

func (e *Error) Error() string { return "the input " + e.Problem }

func errorf(format string, args ...any) error { return &Error{fmt.Sprintf(format, args...)} }

// A Position is the place of a value in a document. The zero value is the root.
type Position struct {
	depth int
	path  int // the length of the path in an error message
	key   string
	item  bool
}

// Field returns the position of a field of the mapping at p.
func (p Position) Field(key string) Position {
	return Position{depth: p.depth + 1, path: p.path + 1 + len(key), key: key}
}

// Item returns the position of an item of the list at p.
func (p Position) Item() Position {
	return Position{depth: p.depth + 1, path: p.path + len("[10]"), item: true}
}

func (s *Size) add(p Position, bytes int) {
	bytes += len(p.key)
	s.Values++
	s.Bytes += bytes
	s.Depth = max(s.Depth, p.depth+1)
	s.extra += p.path + perByte*escapes(p.key)
	s.nested += (bytes + len(`"":{},`)) * p.depth
}

// List counts a list, but not its items.
func (s *Size) List(p Position) { s.add(p, 0) }

// Mapping counts a null, or a mapping without its fields.
func (s *Size) Mapping(p Position) {
	s.add(p, 0)
	s.Mappings++
	if p.item {
		s.extra += perItem
	}
}

// Scalar counts a string, a number or a boolean.
func (s *Size) Scalar(p Position, text string) {
	s.add(p, len(text))
	s.extra += perByte * escapes(text)
	if p.key == corev1.LastAppliedConfigAnnotation { // a write decodes this JSON once
		s.extra += perValue / 4 * (strings.Count(text, ",") + 3*strings.Count(text, "{"))
	}
}

// escapes returns the number of bytes by which encoding/json lengthens text.
func escapes(text string) (n int) {
	for i := range len(text) {
		if b := text[i]; b < ' ' && b != '\n' && b != '\t' && b != '\r' || b == '<' || b == '>' || b == '&' {
			n += len(`\u003c`) - 1
		}
	}
	return n
}

// Value counts a decoded JSON value and its contents. It stops when s exceeds a limit.
func (s *Size) Value(p Position, v any) {
	if s.Exceeded() {
		return
	}
	switch v := v.(type) {
	case map[string]any:
		s.Mapping(p)
		for key, field := range v {
			s.Value(p.Field(key), field)
		}
	case []any:
		s.List(p)
		for _, item := range v {
			s.Value(p.Item(), item)
		}
	case nil:
		s.Mapping(p)
	case string:
		s.Scalar(p, v)
	default:
		s.Scalar(p, "0")
	}
}

// Memory estimates the bytes that a write of the input needs at its peak.
func (s *Size) Memory() int {
	return perByte*s.Bytes + perValue*s.Values + perMapping*s.Mappings + s.extra
}

// PatchMemory is like Memory for either side of a merge patch or a JSON patch. Their library keeps
// a copy of each value for every level that encloses it.
func (s *Size) PatchMemory() int { return s.Memory() + s.nested }

// Exceeded reports whether s is over a limit. A measurement can stop then.
func (s *Size) Exceeded() bool {
	return s.Depth > MaxDepth || s.Values > MaxValues || s.Bytes > MaxBytes || s.Memory() > MaxMemory
}

// Check returns an [*Error] if s is over a limit.
func (s *Size) Check() error {
	switch {
	case s.Depth > MaxDepth:
		return errorf("is nested more than %d levels deep", MaxDepth)
	case s.Values > MaxValues:
		return errorf("contains more than %d values", MaxValues)
	case s.Bytes > MaxBytes:
		return errorf("expands to more than %d MiB", MaxBytes>>20)
	}
	return CheckMemory(s.Memory())
}

// CheckMemory returns an [*Error] if an estimate exceeds MaxMemory.
func CheckMemory(bytes int) error {
	if bytes > MaxMemory {
		return errorf("would need more than %d MiB of memory to decode", MaxMemory>>20)
	}
	return nil
}
