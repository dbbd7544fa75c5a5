package route

import (
	"cmp"
	"path"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

// A Matcher selects the rule of one host for a request path. It is safe for concurrent use.
type Matcher struct {
	exact    map[string]int
	prefixes map[string]int // keyed without a trailing slash, so "/" is ""
	longest  int            // length of the longest key of prefixes
	patterns []pattern      // longest first
	fallback int
}

type pattern struct {
	re     *regexp.Regexp
	length int
	rule   int
}

// Compile compiles the path of a Regexp rule.
func Compile(expr string) (*regexp.Regexp, error) {
	// Compile the expression by itself first. Otherwise "a)|(b" would close the group early and
	// escape the anchor.
	parsed, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return nil, err
	}
	if expandedSize(parsed) > maxExpandedSize {
		return nil, &syntax.Error{Code: syntax.ErrLarge, Expr: expr}
	}
	return regexp.Compile("(?is)^(?:" + expr + ")")
}

// maxExpandedSize limits the memory and the time that an expression costs every router. Counted
// repetitions let 1 KiB of text compile to several megabytes.
const maxExpandedSize = 2000

// expandedSize returns the approximate length of re with its counted repetitions written out.
func expandedSize(re *syntax.Regexp) int {
	size := 0
	for _, sub := range re.Sub {
		size += expandedSize(sub)
	}
	switch re.Op {
	case syntax.OpLiteral:
		return len(re.Rune)
	case syntax.OpRepeat:
		return size * max(re.Min, re.Max, 1)
	default:
		return size + 1
	}
}

// NewMatcher returns a Matcher for rules. Of two rules with the same type and path, the first one
// is used. A rule with an unknown type or an invalid expression never matches.
func NewMatcher(rules []Rule) *Matcher {
	m := &Matcher{exact: map[string]int{}, prefixes: map[string]int{}, fallback: -1}
	for i := range slices.Backward(rules) {
		switch r := &rules[i]; r.Type {
		case Exact:
			m.exact[Clean(r.Path)] = i
		case Prefix:
			key := strings.TrimSuffix(Clean(r.Path), "/")
			m.prefixes[key] = i
			m.longest = max(m.longest, len(key))
		case Regexp:
			if re, err := Compile(r.Path); err == nil {
				m.patterns = append(m.patterns, pattern{re, len(r.Path), i})
			}
		case Default:
			m.fallback = i
		}
	}
	slices.SortFunc(m.patterns, func(a, b pattern) int { return cmp.Or(b.length-a.length, a.rule-b.rule) })
	return m
}

// Match cleans a percent-decoded path and returns the index of the matching rule, or -1. An Exact
// rule takes precedence, then the Prefix or Regexp rule with the longest path, and then the Default
// rule.
func (m *Matcher) Match(decodedPath string) int {
	p := Clean(decodedPath)
	if i, ok := m.exact[p]; ok {
		return i
	}
	rule, length := m.fallback, -1
	for end := min(len(p), m.longest); end >= 0; end-- {
		if end < len(p) && p[end] != '/' {
			continue
		}
		if i, ok := m.prefixes[p[:end]]; ok {
			rule, length = i, end
			break
		}
	}
	for _, pt := range m.patterns {
		if pt.length <= length {
			break
		}
		if pt.re.MatchString(p) {
			return pt.rule
		}
	}
	return rule
}

// Clean returns the absolute form of p without repeated slashes and dot segments. Unlike
// path.Clean, it keeps a trailing slash.
func Clean(p string) string {
	if !strings.HasPrefix(p, "/") {
		p = "/" + p
	}
	if !strings.Contains(p, "//") && !strings.Contains(p, "/.") {
		return p
	}
	c := path.Clean(p)
	if c != "/" && (strings.HasSuffix(p, "/") || strings.HasSuffix(p, "/.") || strings.HasSuffix(p, "/..")) {
		c += "/"
	}
	return c
}

// HostName returns the name in a Host header: in lowercase, without a port or a trailing dot.
func HostName(host string) string {
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		host = host[:i]
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// Lookup returns the entry for a name as returned by HostName. It tries the name itself, then the
// wildcard that replaces its first label, and then AnyHost.
func Lookup[T any](hosts map[string]T, name string) (T, bool) {
	if v, ok := hosts[name]; ok {
		return v, true
	}
	if i := strings.IndexByte(name, '.'); i > 0 {
		if v, ok := hosts["*"+name[i:]]; ok {
			return v, true
		}
	}
	v, ok := hosts[AnyHost]
	return v, ok
}
