package gateway

import (
	"cmp"
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/internal/network/route"
)

// A translator converts the rules of one route.
type translator struct {
	model *Model
	route *Route
	index int // of the current rule
}

// invalid records a problem with the current rule, and returns the message.
func (t *translator) invalid(format string, args ...any) string {
	issue := newIssue(gatewayv1.RouteReasonUnsupportedValue, "spec.rules[%d]: "+format, append([]any{t.index}, args...)...)
	t.route.invalid = cmp.Or(t.route.invalid, issue)
	return issue.Message
}

// unresolved records an invalid reference, and returns the message.
func (t *translator) unresolved(issue *Issue) string {
	t.route.unresolved = cmp.Or(t.route.unresolved, issue)
	return issue.Message
}

func (t *translator) ignore(field string) {
	if issue := ignored(field); !slices.Contains(t.route.issues, issue) {
		t.route.issues = append(t.route.issues, issue)
	}
}

func (t *translator) httpRules(rules []gatewayv1.HTTPRouteRule) {
	for i := range rules {
		t.index = i
		spec := &rules[i]
		rule := t.action(spec.Filters, spec.BackendRefs)
		if limits := spec.Timeouts; limits != nil && (limits.Request != nil || limits.BackendRequest != nil) {
			rule.Timeouts = &route.Timeouts{Request: duration(limits.Request), Backend: duration(limits.BackendRequest)}
		}
		if spec.Retry != nil {
			t.ignore("retry")
		}
		if spec.SessionPersistence != nil {
			t.ignore("sessionPersistence")
		}
		for _, match := range orAll(spec.Matches) {
			path := ptr.Deref(match.Path, gatewayv1.HTTPPathMatch{})
			rule.Path = text(path.Value, "/")
			rule.Type = route.Prefix
			rule.Match = route.Match{Method: text(match.Method, "")}
			switch gatewayv1.PathMatchType(text(path.Type, "")) {
			case gatewayv1.PathMatchExact:
				rule.Type = route.Exact
			case gatewayv1.PathMatchRegularExpression:
				rule.Type = route.FullRegexp
			default:
			}
			if rule.Type != route.FullRegexp {
				rule.Path = unescape(rule.Path)
			}
			for _, h := range match.Headers {
				rule.Match.Headers = addValue(rule.Match.Headers, strings.ToLower(string(h.Name)), h.Value, text(h.Type, ""))
			}
			for _, q := range match.QueryParams {
				rule.Match.Query = addValue(rule.Match.Query, string(q.Name), q.Value, text(q.Type, ""))
			}
			t.add(&rule)
		}
	}
}

// unescape decodes a path, because the router compares decoded paths.
func unescape(path string) string {
	if decoded, err := url.PathUnescape(path); err == nil && utf8.ValidString(decoded) {
		return decoded
	}
	return path
}

func (t *translator) grpcRules(rules []gatewayv1.GRPCRouteRule) {
	for i := range rules {
		t.index = i
		spec := &rules[i]
		var backends []gatewayv1.HTTPBackendRef
		for _, b := range spec.BackendRefs {
			backends = append(backends, gatewayv1.HTTPBackendRef{BackendRef: b.BackendRef, Filters: httpFilters(b.Filters)})
		}
		rule := t.action(httpFilters(spec.Filters), backends)
		if spec.SessionPersistence != nil {
			t.ignore("sessionPersistence")
		}
		for _, match := range orAll(spec.Matches) {
			rule.Match = route.Match{}
			rule.Type, rule.Path = grpcPath(ptr.Deref(match.Method, gatewayv1.GRPCMethodMatch{}))
			for _, h := range match.Headers {
				rule.Match.Headers = addValue(rule.Match.Headers, strings.ToLower(string(h.Name)), h.Value, text(h.Type, ""))
			}
			t.add(&rule)
		}
	}
}

func grpcPath(m gatewayv1.GRPCMethodMatch) (route.PathType, string) {
	service, method := text(m.Service, ""), text(m.Method, "")
	switch {
	case text(m.Type, "") == regularExpression:
		part := func(expr string) string { // anchors could not match in the middle of the path
			return "/(?:" + cmp.Or(strings.TrimSuffix(strings.TrimPrefix(expr, "^"), "$"), "[^/]+") + ")"
		}
		return route.FullRegexp, part(service) + part(method)
	case method == "":
		return route.Prefix, "/" + service
	case service == "":
		return route.GRPCMethod, method
	}
	return route.Exact, "/" + service + "/" + method
}

// orAll returns matches, or a match for all requests if there are none.
func orAll[M any](matches []M) []M {
	if len(matches) == 0 {
		return make([]M, 1)
	}
	return matches
}

const regularExpression = string(gatewayv1.HeaderMatchRegularExpression)

// addValue adds a condition unless there already is one for the name.
func addValue(list []route.ValueMatch, name, value, matchType string) []route.ValueMatch {
	if slices.ContainsFunc(list, func(v route.ValueMatch) bool { return v.Name == name }) {
		return list
	}
	return append(list, route.ValueMatch{Name: name, Value: value, Regexp: matchType == regularExpression})
}

func duration(d *gatewayv1.Duration) time.Duration {
	parsed, _ := time.ParseDuration(text(d, "0s")) // the schema has validated it
	return parsed
}

// action returns a rule without a path or conditions.
func (t *translator) action(filters []gatewayv1.HTTPRouteFilter, backends []gatewayv1.HTTPBackendRef) route.Rule {
	rule := route.Rule{Kind: t.route.Kind, Namespace: t.route.Meta.Namespace, Ingress: t.route.Meta.Name}
	rule.Filters, rule.Problem = t.filters(filters, &rule.Options)
	for i := range backends {
		b := &backends[i]
		share := route.Share{Weight: ptr.Deref(b.Weight, 1)}
		share.Filters, share.Problem = t.filters(b.Filters, nil)
		var issue *Issue
		if share.Target, issue = t.model.backend(t.route, &b.BackendObjectReference); issue != nil {
			share.Problem = t.unresolved(issue)
		}
		rule.Shares = append(rule.Shares, share)
	}
	return rule
}

// ruleOverhead is the encoded size of the fields that a rule gets in a Site.
const ruleOverhead = len(`,"match":{"tier":100,"scheme":"https"},`)

// add adds a copy of a rule to the route, unless one of its expressions is invalid.
func (t *translator) add(rule *route.Rule) {
	if t.route.Size > MaxHostBytes {
		return
	}
	path := route.ValueMatch{Value: rule.Path, Regexp: rule.Type == route.FullRegexp}
	for _, v := range slices.Concat(rule.Match.Headers, rule.Match.Query, []route.ValueMatch{path}) {
		if !v.Regexp {
			continue
		}
		if _, err := route.CompileFull(v.Value); err != nil {
			t.invalid("%.200v", err)
			return
		}
	}
	body, _ := json.Marshal(rule) // a rule has only strings and finite numbers
	t.route.Rules = append(t.route.Rules, *rule)
	t.route.Size = t.route.Size + len(body) + ruleOverhead
}
