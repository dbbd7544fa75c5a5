package manifest

import (
	"fmt"
	"strconv"
	"strings"
)

// maxErrors limits the number of errors in one response.
const maxErrors = 50

// maxWarnings limits the number of warnings in one response.
const maxWarnings = 10

// An Error describes the problems in a manifest. Its text has one line per problem.
type Error struct {
	File    string // empty for a patch
	Line    int    // 0 if unknown
	Object  string // such as `deployment "web"`; empty if unknown
	Path    string // such as "spec.template.spec.containers[0].image"; empty for the whole object
	Msg     string
	Hint    string
	More    []*Error // further errors, up to maxErrors in total
	Omitted int      // number of errors beyond that limit
}

// Error lists all problems in line order.
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString(e.summary())
	for _, m := range e.More {
		b.WriteString("\n" + m.summary())
		if m.Hint != "" && m.Hint != e.Hint {
			b.WriteString(" (" + m.Hint + ")")
		}
	}
	if e.Omitted > 0 {
		fmt.Fprintf(&b, "\nand %d more", e.Omitted)
	}
	return b.String()
}

func (e *Error) summary() string {
	var b strings.Builder
	if e.File != "" {
		b.WriteString(e.File)
		if e.Line > 0 {
			b.WriteString(":" + strconv.Itoa(e.Line))
		}
		b.WriteString(": ")
	}
	if e.Object != "" {
		b.WriteString(e.Object + ": ")
	}
	if e.Path != "" {
		b.WriteString(e.Path + ": ")
	}
	b.WriteString(e.Msg)
	return b.String()
}

// Join combines errors into one. all must not be empty.
func Join(all []*Error) *Error { return join(all).(*Error) } //nolint:errorlint // join always returns an *Error

// join combines errors into one. It returns nil if there are none.
func join(all []*Error) error {
	if len(all) == 0 {
		return nil
	}
	first := *all[0]
	rest := all[1:]
	if len(rest) > maxErrors-1 {
		first.Omitted = len(rest) - (maxErrors - 1)
		rest = rest[:maxErrors-1]
	}
	first.More = rest
	return &first
}
