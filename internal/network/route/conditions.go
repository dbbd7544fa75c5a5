package route

import (
	"cmp"
	"net/textproto"
	"net/url"
	"regexp"
	"strings"
)

// A Request holds the parts of a request that rules can match.
type Request struct {
	Path     string // percent-decoded
	Method   string
	Host     string              // the Host header
	Header   map[string][]string // with canonical names
	RawQuery string
	TLS      bool
	// Deep is true if the host's wildcard replaced more than one label. See Hosts.
	Deep bool

	query url.Values // parsed on first use
}

// header returns the value of a header. Repeated headers are joined as in RFC 9110.
func (r *Request) header(name string) (string, bool) {
	if name == "Host" {
		return r.Host, true
	}
	values := r.Header[name]
	return strings.Join(values, ","), len(values) > 0
}

// parameter returns the first value of a query parameter.
func (r *Request) parameter(name string) (string, bool) {
	if r.query == nil {
		r.query, _ = url.ParseQuery(r.RawQuery) // the valid parameters are still returned
	}
	return r.query.Get(name), r.query.Has(name)
}

// IsGRPC reports whether a Content-Type header belongs to a gRPC request.
func IsGRPC(contentType string) bool { return strings.HasPrefix(contentType, "application/grpc") }

// A candidate is a rule whose path is checked elsewhere.
type candidate struct {
	rule       int
	conditions *conditions // nil for an Ingress
}

// conditions is a compiled Match.
type conditions struct {
	scheme, method string
	grpc           bool
	headers, query []valueCondition
}

type valueCondition struct {
	name, value string
	re          *regexp.Regexp // nil for an exact match
}

func newCandidate(r *Rule, index int) (candidate, error) {
	if r.Kind == KindIngress {
		return candidate{rule: index}, nil
	}
	headers, headerErr := compileValues(r.Match.Headers)
	query, queryErr := compileValues(r.Match.Query)
	for i := range headers {
		headers[i].name = textproto.CanonicalMIMEHeaderKey(headers[i].name)
	}
	c := &conditions{scheme: r.Match.Scheme, method: r.Match.Method, grpc: r.Kind == KindGRPCRoute, headers: headers, query: query}
	return candidate{index, c}, cmp.Or(headerErr, queryErr)
}

func compileValues(list []ValueMatch) ([]valueCondition, error) {
	out := make([]valueCondition, len(list))
	for i, v := range list {
		out[i] = valueCondition{name: v.Name, value: v.Value}
		if v.Regexp {
			var err error
			if out[i].re, err = CompileFull(v.Value); err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}

// compareConditions orders rules by their tier, and then by the precedence that they have if their
// paths are equal.
func compareConditions(a, b *Rule) int {
	methods := func(r *Rule) int {
		if r.Match.Method != "" || r.Kind == KindGRPCRoute {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(a.Match.Tier, b.Match.Tier), methods(b)-methods(a),
		len(b.Match.Headers)-len(a.Match.Headers), len(b.Match.Query)-len(a.Match.Query))
}

func (c candidate) accepts(r *Request) bool {
	m := c.conditions
	if m == nil {
		return !r.Deep
	}
	if m.scheme != "" && (m.scheme == "https") != r.TLS || m.method != "" && m.method != r.Method {
		return false
	}
	if m.grpc {
		if contentType, _ := r.header("Content-Type"); !IsGRPC(contentType) {
			return false
		}
	}
	for _, h := range m.headers {
		if !h.matches(r.header(h.name)) {
			return false
		}
	}
	for _, q := range m.query {
		if !q.matches(r.parameter(q.name)) {
			return false
		}
	}
	return true
}

func (v valueCondition) matches(value string, present bool) bool {
	return present && (v.re == nil && value == v.value || v.re != nil && v.re.MatchString(value))
}
