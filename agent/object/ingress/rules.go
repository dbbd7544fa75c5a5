package ingress

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/network/route"
)

// regexpSyntax holds the characters that suggest that a path is a regular expression. The dot is
// not among them.
const regexpSyntax = `\^$*+?()[]{}|`

func pathsOf(r networkingv1.IngressRule) []networkingv1.HTTPIngressPath {
	if r.HTTP == nil {
		return nil
	}
	return r.HTTP.Paths
}

// Rules converts the paths and the default backend of an Ingress to rules, by host. A rule has a
// Problem if its regular expression is invalid. The warnings are about settings that are unlikely
// to have the intended effect.
func Rules(ing *networkingv1.Ingress, s *Settings) (byHost map[string][]route.Rule, warnings []schema.Problem) {
	byHost = map[string][]route.Rule{}
	for i, r := range ing.Spec.Rules {
		for j, path := range pathsOf(r) {
			rule := newRule(ing, s, &path.Backend)
			if msg, hint := setPath(&rule, &path, s); msg != "" {
				field := pathField(i, j)
				warnings = append(warnings, schema.Problem{Path: field, Msg: fmt.Sprintf("%q: %s", schema.Clip(path.Path), msg), Hint: hint})
			}
			byHost[r.Host] = append(byHost[r.Host], rule)
		}
	}
	covered := map[string]bool{}
	for _, h := range Hosts(ing, s) {
		covered[h.Name] = true
		covered[Wildcard(h.Name)] = true
		switch {
		case h.Use != Direct:
		case ing.Spec.DefaultBackend != nil:
			rule := newRule(ing, s, ing.Spec.DefaultBackend)
			rule.Type = route.Default
			rule.Options.Rewrite = ""
			byHost[h.Name] = append(byHost[h.Name], rule)
		case len(byHost[h.Name]) == 0:
			warnings = append(warnings, schema.Problem{
				Path: "spec.rules", Msg: fmt.Sprintf("the rule for %q has no paths", h.Name), Hint: "check the indentation of http",
			})
		}
	}
	for i, entry := range ing.Spec.TLS {
		for j, name := range entry.Hosts {
			if !covered[name] {
				field := schema.Indexed(schema.Indexed("spec.tls", i)+".hosts", j)
				warnings = append(warnings, schema.Problem{Path: field, Msg: name + " is ignored, because no rule matches it"})
			}
		}
	}
	return byHost, warnings
}

func newRule(ing *networkingv1.Ingress, s *Settings, b *networkingv1.IngressBackend) route.Rule {
	rule := route.Rule{Namespace: ing.Namespace, Ingress: ing.Name, Options: s.Options}
	if b.Service != nil {
		rule.Service = b.Service.Name
		rule.Port = cmp.Or(b.Service.Port.Name, strconv.Itoa(int(b.Service.Port.Number)))
	}
	return rule
}

// setPath sets a rule's path and the options that depend on it. It returns a warning, if any.
func setPath(rule *route.Rule, path *networkingv1.HTTPIngressPath, s *Settings) (msg, hint string) {
	o := &rule.Options
	rule.Path = cmp.Or(path.Path, "/")
	rule.Type = route.Prefix
	if o.Rewrite == rule.Path { // ingress-nginx passes such requests unchanged
		o.Rewrite = ""
	}
	specific := path.PathType == nil || *path.PathType == networkingv1.PathTypeImplementationSpecific
	special := strings.ContainsAny(rule.Path, regexpSyntax)
	groups := 0
	switch {
	case !specific && *path.PathType == networkingv1.PathTypeExact:
		rule.Type = route.Exact
	case rule.Path == "/": // a prefix matches the same requests as the expression, and compares equal to other "/" rules
	case s.UseRegex, o.Rewrite != "" && (specific || special):
		re, err := route.Compile(rule.Path)
		if err != nil {
			setInvalidRegexp(rule, s, err)
			return "", ""
		}
		rule.Type = route.Regexp
		groups = re.NumSubexp()
	case specific && strings.HasSuffix(rule.Path, "/*"): // the form that cloud load balancers use
		rule.Path = strings.TrimSuffix(rule.Path, "*")
	}
	if rule.Type != route.Regexp {
		if strings.ContainsAny(rule.Path, regexpSyntax) {
			msg = "is matched literally"
			hint = "for a regular expression, use pathType ImplementationSpecific and set " + NginxPrefix + `use-regex: "true"`
		}
		if o.Affinity != nil && o.Affinity.Path == "" {
			affinity := *o.Affinity
			affinity.Path = cmp.Or(strings.TrimSuffix(rule.Path, "/"), "/")
			o.Affinity = &affinity
		}
		if decoded, err := url.PathUnescape(rule.Path); err == nil { // requests are matched in decoded form
			rule.Path = strings.ToValidUTF8(decoded, "\uFFFD")
		}
		// A restriction must cover all that it covers in ingress-nginx, which compares such a path as
		// a string. Other rules match whole segments, so that they open no more paths than they name.
		rule.Partial = specific && s.Restricted() && !strings.HasSuffix(route.Clean(rule.Path), "/")
	}
	for _, ref := range groupReference().FindAllString(o.Rewrite, -1) {
		if int(ref[1]-'0') > groups {
			return "has no capture group for " + ref + " in rewrite-target", "capture the rest of the path, as in /app(/|$)(.*)"
		}
	}
	return msg, hint
}

// setInvalidRegexp sets the Problem of a rule whose regular expression is invalid. The rule then
// matches the literal prefix of the expression, so that a less specific rule does not receive its
// requests. If the expression has no literal prefix, that would block the whole host, so the rule
// matches nothing unless the Ingress restricts access.
func setInvalidRegexp(rule *route.Rule, s *Settings, err error) {
	cause := "it cannot be compiled"
	if syntaxErr := (*syntax.Error)(nil); errors.As(err, &syntaxErr) {
		cause = syntaxErr.Code.String()
	}
	rule.Problem = fmt.Sprintf("%q is not a valid RE2 regular expression: %s", schema.Clip(rule.Path), cause)
	rule.Type = route.Regexp
	if prefix := literalPrefix(rule.Path); prefix != "" {
		rule.Path = prefix
		rule.Type = route.Prefix
		// A Prefix "/adm" would leave "/admin" open, although "/adm(in|x" was meant to protect it.
		if s.Restricted() {
			rule.Type = route.Regexp
		}
	} else if s.Restricted() {
		// Match every path. The expression keeps its length, because that is its priority.
		rule.Path = "/|" + strings.Repeat("/", min(len(rule.Path), maxPadding))
	}
}

// maxPadding keeps a padded expression within the size that route.Compile accepts.
const maxPadding = 1024

// literalPrefix returns the text before the first special character of an expression, or "" if that
// is only the root.
func literalPrefix(expr string) string {
	if i := strings.IndexAny(expr, regexpSyntax+"."); i > 0 && route.Clean(expr[:i]) != "/" {
		return expr[:i]
	}
	return ""
}

// Restricted reports whether the annotations restrict access, or may have been meant to.
func (s *Settings) Restricted() bool {
	o := &s.Options
	return o.Authenticates() || len(o.AllowFrom)+len(o.DenyFrom)+len(s.Errors) > 0
}

// Errors returns the problems for which an Ingress that the router serves is rejected: the errors in
// its annotations, and the invalid restricted paths that would block their host.
func Errors(ing *networkingv1.Ingress) []schema.Problem {
	s := ParseAnnotations(ing.Namespace, ing.Annotations)
	if !s.Restricted() {
		return nil
	}
	errs := slices.Clone(s.Errors)
	for i, r := range ing.Spec.Rules {
		for j, path := range pathsOf(r) {
			if literalPrefix(path.Path) != "" {
				continue
			}
			rule := newRule(ing, s, &path.Backend)
			setPath(&rule, &path, s)
			if rule.Problem != "" {
				errs = append(errs, schema.Problem{
					Path: pathField(i, j), Msg: rule.Problem + "; because the Ingress restricts access, this would block the whole host",
					Hint: "correct the expression; RE2 has no lookahead, so give exceptions their own Ingress",
				})
			}
		}
	}
	return errs
}

func pathField(rule, path int) string {
	return schema.Indexed(schema.Indexed("spec.rules", rule)+".http.paths", path) + ".path"
}
