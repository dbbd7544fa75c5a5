// Package schema declares which object fields are supported and collects validation errors.
package schema

import (
	"slices"
	"strings"
)

// A Verdict defines how a user-supplied field is handled.
type Verdict uint8

const (
	Nested     Verdict = iota // decided by its subfields
	Accepted                  // behaves as in Kubernetes
	Harmless                  // accepted only with the listed values, which have no effect
	ClusterSet                // set by the cluster; ignored in user input, as in Kubernetes
	NotYet                    // planned for a later version
	Never                     // not planned
	Unserved                  // stored as is; no node provides it, so Pods that use it stay pending
	Ignored                   // stored as is, with a warning; it has no effect, and that is safe
)

// A Rule assigns a verdict to some fields of a kind, with a hint for users who set them.
type Rule struct {
	verdict Verdict
	values  []string // for Harmless and Ignored
	hint    string
	paths   []string // without list indexes: "containers.ports.hostPort"

	open        bool
	dispensable bool
	ignorable   []string
}

// Dispensable marks the fields that a rule rejects as safe to drop at the user's request. That
// means that the workload runs without them, that nothing else is affected, and that no restriction
// is lifted.
func Dispensable(r Rule) Rule {
	r.dispensable = true
	return r
}

// Ignorable marks values that are dropped with a warning rather than rejected, because the workload
// runs the same without them. "*" matches every value that the rule does not accept.
func Ignorable(r Rule, values ...string) Rule {
	r.ignorable = values
	return r
}

// Accept returns the rule for fields that behave as in Kubernetes.
func Accept(paths ...string) Rule { return Rule{verdict: Accepted, paths: paths} }

// AcceptAll is like Accept, and also accepts all subfields.
func AcceptAll(paths ...string) Rule { return Rule{verdict: Accepted, paths: paths, open: true} }

// ClusterSets returns the rule for fields that the cluster sets. They are ignored in manifests.
func ClusterSets(paths ...string) Rule { return Rule{verdict: ClusterSet, paths: paths} }

// NotYetSupported returns the rule for fields that are planned for a later version.
func NotYetSupported(hint string, paths ...string) Rule {
	return Rule{verdict: NotYet, hint: hint, paths: paths}
}

// Refuse returns the rule for fields that are not planned.
func Refuse(hint string, paths ...string) Rule {
	return Rule{verdict: Never, hint: hint, paths: paths}
}

// Unservable returns the rule for fields, including their subfields, that request something no node
// provides. Pods that use them stay pending.
func Unservable(hint string, paths ...string) Rule {
	return Rule{verdict: Unserved, hint: hint, paths: paths}
}

// Ignore returns the rule for fields, including their subfields, that are stored with a warning
// because they have no effect. Ignoring them must not lift a restriction or endanger data.
func Ignore(hint string, paths ...string) Rule {
	return Rule{verdict: Ignored, hint: hint, paths: paths}
}

// IgnoreUnless is like Ignore, except that the given values match skein's behavior and cause no
// warning.
func IgnoreUnless(path string, values []string, hint string) Rule {
	return Rule{verdict: Ignored, values: values, hint: hint, paths: []string{path}}
}

// AcceptOnly returns a rule that accepts only the given values at path. Values are written as JSON,
// but strings are unquoted.
func AcceptOnly(path string, values []string, hint string) Rule {
	return Rule{verdict: Harmless, values: values, hint: hint, paths: []string{path}}
}

// A Field is a node in a kind's tree of verdicts.
type Field struct {
	Verdict     Verdict
	Values      []string
	Hint        string
	Open        bool     // see the function AcceptAll
	Dispensable bool     // see the function Dispensable
	Ignorable   []string // see the function Ignorable

	Children map[string]*Field // "*" matches any map key that is not listed
}

// Child returns the rules for a subfield.
func (f *Field) Child(name string) *Field {
	if c, ok := f.Children[name]; ok {
		return c
	}
	if f.Verdict == Unserved || f.Verdict == Ignored || f.Open {
		return f
	}
	return f.Children["*"]
}

func (f *Field) grow(path string) *Field {
	for name := range strings.SplitSeq(path, ".") {
		if f.Children == nil {
			f.Children = make(map[string]*Field)
		}
		next, ok := f.Children[name]
		if !ok {
			next = &Field{}
			f.Children[name] = next
		}
		f = next
	}
	return f
}

// Within returns the rules with every path moved below prefix.
func Within(prefix string, rules []Rule) []Rule {
	out := make([]Rule, len(rules))
	for i, r := range rules {
		out[i] = r
		out[i].paths = make([]string, len(r.paths))
		for j, p := range r.paths {
			out[i].paths[j] = prefix + "." + p
		}
	}
	return out
}

// NewField builds a tree from rules.
func NewField(rules ...[]Rule) *Field {
	root := &Field{}
	for _, r := range slices.Concat(rules...) {
		for _, path := range r.paths {
			f := root.grow(path)
			f.Verdict = r.verdict
			f.Values = r.values
			f.Hint = r.hint
			f.Dispensable = r.dispensable
			f.Ignorable = r.ignorable
			f.Open = r.open
		}
	}
	return root
}
