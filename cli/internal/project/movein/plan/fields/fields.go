// Package fields classifies everything that Docker reports about a container, its networks, its volumes and
// the daemon. A move keeps a field, or the field is harmless, or some of its values keep a project in Docker.
//
// It reads Docker's JSON instead of the API's types, because those lack the fields of older and newer engines.
package fields

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// A Kind is a type of report.
type Kind string

// The kinds of reports.
const (
	Container Kind = "container"
	Network   Kind = "network"
	Volume    Kind = "volume"
	Daemon    Kind = "daemon"
)

// A Subject is the context of a report.
type Subject struct {
	Name   string // begins each finding, as in "the network web"
	Engine *Engine

	// Service and Container are set for a container. The service is active.
	Service   *compose.DescribedService
	Container dockerengine.Container
	// Interrupted means that a move may have changed the container's restart policy.
	Interrupted bool

	// Network is set for a network. Alone means that only one service needs to be reached on it.
	Network dockerengine.Network
	Alone   bool
}

// An Engine describes Docker's host.
type Engine struct {
	Info    dockerengine.Info
	HasSwap bool
	// LogReader names a running container that mounts Docker's log files, or is "".
	LogReader string
}

// A Finding keeps a project in Docker.
type Finding struct {
	Text, Hint string
	Unknown    bool // the table lacks the field
}

type class int

const (
	classKept     class = iota // skein gives the service the same
	classHarmless              // no program depends on it
	classStays                 // skein cannot keep every value
)

// A row classifies fields, including all that they contain. A path separates names with slashes. It omits
// the indexes of lists, and has "*" for a name that the user chooses.
type row struct {
	class class
	paths []string
	// text explains the class. For a finding, it follows the subject's name, and VALUE stands for the value.
	text string
	hint string
	// applies reports whether a value is a finding. It is nil if none is, or if the plan checks that itself.
	applies func(value any, s *Subject) bool
}

func newRow(c class, parent, names, text string) row {
	r := row{class: c, text: text}
	for name := range strings.FieldsSeq(names) {
		r.paths = append(r.paths, join(parent, name))
	}
	return r
}

func join(parent, name string) string { return strings.TrimPrefix(parent+"/"+name, "/") }

func kept(parent, names, how string) row     { return newRow(classKept, parent, names, how) }
func harmless(parent, names, why string) row { return newRow(classHarmless, parent, names, why) }

// checked is like stays for fields that the plan compares with the file, the host or other projects.
func checked(parent, names, when string) row { return newRow(classStays, parent, names, when) }

// stays returns a row for which every value but the zero value is a finding.
func stays(parent, names, text, hint string) row {
	r := newRow(classStays, parent, names, text)
	r.hint = hint
	return r.when(func(value any, _ *Subject) bool { return !isZero(value) })
}

func (r row) when(applies func(value any, s *Subject) bool) row {
	r.applies = applies
	return r
}

// except accepts some values besides the zero value.
func (r row) except(values ...string) row {
	return r.when(func(value any, _ *Subject) bool { return !isZero(value) && !slices.Contains(values, fmt.Sprint(value)) })
}

// isZero reports whether a decoded JSON value sets nothing.
func isZero(value any) bool {
	isSet := func(item any) bool { return !isZero(item) }
	switch v := value.(type) {
	case []any:
		return !slices.ContainsFunc(v, isSet)
	case map[string]any:
		return !slices.ContainsFunc(slices.Collect(maps.Values(v)), isSet)
	}
	return value == nil || value == false || value == "" || value == 0.0
}

// An index has the row of each path of one Kind, and nil for the parents of those paths.
type index map[string]*row

var indexes = sync.OnceValue(func() map[Kind]index {
	all := map[Kind]index{}
	for kind, rows := range table {
		all[kind] = index{}
		for i := range rows {
			for _, path := range rows[i].paths {
				all[kind].add(path, &rows[i])
			}
		}
	}
	return all
})

func (x index) add(path string, r *row) {
	x[path] = r
	for i, c := range path {
		if c == '/' {
			x[path[:i]] = nil
		}
	}
}

// lookUp returns the path under which the table has a field.
func (x index) lookUp(parent, name string) (path string, known bool) {
	if _, known := x[join(parent, name)]; known {
		return join(parent, name), true
	}

	// A driver ignores the options that are not its own.
	_, isFree := x[join(parent, "*")]
	isDockers := parent == networkOptions && strings.HasPrefix(name, "com.docker.")
	return join(parent, "*"), isFree && !isDockers
}

// Check returns the findings in Docker's JSON report about a subject. A field that the table lacks is a
// finding, unless it has the zero value.
func Check(kind Kind, report []byte, s *Subject) []Finding {
	var root map[string]any
	if err := json.Unmarshal(report, &root); err != nil {
		return []Finding{{Text: fmt.Sprintf("cannot read Docker's report about %s: %v", s.Name, err)}}
	}

	w := &walk{index: indexes()[kind], subject: s}
	w.children("", root)
	if len(w.unknown) == 0 {
		return w.findings
	}

	// The values are omitted, because they may be passwords.
	names := strings.Join(slices.Compact(slices.Sorted(slices.Values(w.unknown))), ", ")
	return append(w.findings, Finding{
		Text: fmt.Sprintf("Docker reports settings of %s that this version of skein does not know: %s", s.Name, names),
		Hint: "upgrade skein; if the project does not depend on them, add --allow-unsupported", Unknown: true,
	})
}

type walk struct {
	index    index
	subject  *Subject
	findings []Finding
	unknown  []string
}

func (w *walk) children(parent string, value any) {
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			w.children(parent, item)
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(v)) {
			w.field(parent, name, v[name])
		}
	}
}

func (w *walk) field(parent, name string, value any) {
	path, known := w.index.lookUp(parent, name)
	r := w.index[path]
	switch {
	case !known && isZero(value):
	case !known:
		w.unknown = append(w.unknown, displayPath(join(parent, name)))
	case r == nil:
		w.children(path, value)
	case r.applies != nil && r.applies(value, w.subject):
		fill := strings.NewReplacer("VALUE", fmt.Sprint(value), "READER", w.subject.Engine.LogReader)
		finding := Finding{Text: w.subject.Name + " " + fill.Replace(r.text), Hint: fill.Replace(r.hint)}
		if !slices.Contains(w.findings, finding) {
			w.findings = append(w.findings, finding)
		}
	}
}

func displayPath(path string) string { return strings.ReplaceAll(path, "/", ".") }
