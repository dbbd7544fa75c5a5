package route

import (
	"iter"
	"path"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

// A Matcher selects the rule of one host for a request. It is safe for concurrent use.
type Matcher struct {
	tiers []*tier // lowest first
}

// A tier indexes the rules with the same Match.Tier. Each list is in order of precedence.
type tier struct {
	exact    map[string][]candidate
	prefixes map[string][]candidate // keyed without a trailing slash, so "/" is ""
	partial  map[string][]candidate // the subset of prefixes whose rules are Partial
	longest  int                    // length of the longest key of prefixes
	patterns []pattern              // longest first
	fallback []candidate
}

type pattern struct {
	candidate
	re     *regexp.Regexp
	length int
}

// Compile compiles the path of a Regexp rule.
func Compile(expr string) (*regexp.Regexp, error) { return compile("(?is)^(?:", expr, ")") }

// CompileFull compiles the path of a FullRegexp rule, or the expression of a ValueMatch.
func CompileFull(expr string) (*regexp.Regexp, error) { return compile("(?s)^(?:", expr, ")$") }

func compile(before, expr, after string) (*regexp.Regexp, error) {
	// Compile the expression by itself first. Otherwise "a)|(b" would close the group early and
	// escape the anchor.
	parsed, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return nil, err
	}
	if expandedSize(parsed) > maxExpandedSize {
		return nil, &syntax.Error{Code: syntax.ErrLarge, Expr: expr}
	}
	return regexp.Compile(before + expr + after)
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

// NewMatcher returns a Matcher for rules. A rule with an unknown type or an invalid expression never
// matches.
func NewMatcher(rules []Rule) *Matcher {
	order := make([]int, len(rules))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(i, j int) int { return compareConditions(&rules[i], &rules[j]) })
	m := &Matcher{}
	for n, i := range order {
		if n == 0 || rules[i].Match.Tier != rules[order[n-1]].Match.Tier {
			m.tiers = append(m.tiers, &tier{exact: map[string][]candidate{}, prefixes: map[string][]candidate{}, partial: map[string][]candidate{}})
		}
		if c, err := newCandidate(&rules[i], i); err == nil {
			m.tiers[len(m.tiers)-1].add(&rules[i], c)
		}
	}
	for _, t := range m.tiers {
		slices.SortStableFunc(t.patterns, func(a, b pattern) int { return b.length - a.length })
	}
	return m
}

func (t *tier) add(r *Rule, c candidate) {
	addPattern := func(compile func(string) (*regexp.Regexp, error), expr string, length int) {
		if re, err := compile(expr); err == nil {
			t.patterns = append(t.patterns, pattern{c, re, length})
		}
	}
	switch r.Type {
	case Exact:
		key := Clean(r.Path)
		t.exact[key] = append(t.exact[key], c)
	case Prefix:
		key := strings.TrimSuffix(Clean(r.Path), "/")
		t.prefixes[key] = append(t.prefixes[key], c)
		if r.Partial {
			t.partial[key] = append(t.partial[key], c)
		}
		t.longest = max(t.longest, len(key))
	case Regexp:
		addPattern(Compile, r.Path, len(r.Path))
	case FullRegexp:
		addPattern(CompileFull, r.Path, len(r.Path))
	case GRPCMethod:
		addPattern(CompileFull, "/[^/]+/"+regexp.QuoteMeta(r.Path), 1)
	case Default:
		t.fallback = append(t.fallback, c)
	}
}

// Match is like MatchRequest, for a GET request without headers.
func (m *Matcher) Match(decodedPath string) int {
	return m.MatchRequest(&Request{Path: decodedPath, Method: "GET"})
}

// MatchRequest returns the index of the rule that matches a request, or -1. The lowest tier takes
// precedence. Within a tier, an Exact rule comes first, then the Prefix or regular expression with
// the longest path, and then the Default rule. Rules with the same path are ordered as in Gateway
// API: by whether they match a method, by their numbers of headers and of query parameters, and
// finally by their index.
func (m *Matcher) MatchRequest(r *Request) int {
	p := Clean(r.Path)
	for _, t := range m.tiers {
		if i := t.match(p, r); i >= 0 {
			return i
		}
	}
	return -1
}

func (t *tier) match(p string, r *Request) int {
	if i := first(t.exact[p], r); i >= 0 {
		return i
	}
	rule := -1
	length := -1
	for end := min(len(p), t.longest); end >= 0; end-- {
		prefixes := t.prefixes
		if end < len(p) && p[end] != '/' {
			prefixes = t.partial
		}
		if i := first(prefixes[p[:end]], r); i >= 0 {
			rule = i
			length = end
			break
		}
	}
	for _, pt := range t.patterns {
		if pt.length <= length {
			break
		}
		if pt.accepts(r) && pt.re.MatchString(p) {
			return pt.rule
		}
	}
	if rule < 0 {
		return first(t.fallback, r)
	}
	return rule
}

func first(list []candidate, r *Request) int {
	for _, c := range list {
		if c.accepts(r) {
			return c.rule
		}
	}
	return -1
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

// maxHostLength is the length of the longest valid host name.
const maxHostLength = 253

// Hosts returns the hosts that may serve a name as returned by HostName, most specific first: the
// name itself, its wildcards and AnyHost. The second value is true for a wildcard that replaces more
// than one label, which applies only to Gateway API.
func Hosts(name string) iter.Seq2[string, bool] {
	return func(yield func(string, bool) bool) {
		if name != AnyHost && !yield(name, false) {
			return
		}
		for i, deep := 1, false; i < len(name); i++ {
			if name[i] != '.' {
				continue
			}
			if len(name)-i < maxHostLength && !yield("*"+name[i:], deep) {
				return
			}
			deep = true
		}
		yield(AnyHost, false)
	}
}
