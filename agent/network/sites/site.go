package sites

import (
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// These limit the encoded size of a Site's rules. Rules beyond maxRuleBytes are reduced to their
// path and respond with status 503, so that a less specific rule does not receive their requests.
// Rules beyond maxSiteBytes are omitted.
const (
	maxRuleBytes = 512 << 10
	maxSiteBytes = 768 << 10
)

// A resolution is the result of resolving one host.
type resolution struct {
	spec   *ingress.SiteSpec          // nil if the host has no Site
	rules  map[state.Key][]route.Rule // each admitted Ingress's rules, including unused ones
	issues map[state.Key][]Issue
}

func (res *resolution) add(e *entry, level Level, reason, format string, args ...any) {
	res.issues[e.key] = append(res.issues[e.key], Issue{level, reason, fmt.Sprintf(format, args...)})
}

// Site returns the Site of a host and the Ingresses that claim the host. The Site is nil if the
// host has none, and must not be modified.
func (r *Resolver) Site(host string) (*ingress.SiteSpec, []state.Key) {
	var claimants []state.Key
	for _, e := range r.ownership(host).ingresses() {
		claimants = append(claimants, e.key)
	}
	return r.resolve(host).spec, claimants
}

func (r *Resolver) resolve(host string) *resolution {
	if res := r.resolved[host]; res != nil {
		return res
	}
	res := &resolution{rules: map[state.Key][]route.Rule{}, issues: map[state.Key][]Issue{}}
	r.resolved[host] = res
	r.addIngresses(res, host)
	r.addGateways(res, host)
	return res
}

func (r *Resolver) addIngresses(res *resolution, host string) {
	o := r.ownership(host)
	admitted := res.admit(host, o)
	if len(admitted) == 0 {
		return
	}
	spec := &ingress.SiteSpec{Host: host, Owner: o.owner.key.Namespace, Rules: []route.Rule{}}
	// As in ingress-nginx, an alias or a redirect only applies to a host without rules of its own.
	direct := slices.DeleteFunc(slices.Clone(admitted), func(e *entry) bool { return e.byName[host].Use != ingress.Direct })
	var source *entry
	if len(direct) > 0 {
		r.addRules(res, spec, direct)
		res.checkRestrictions(spec, direct)
	} else {
		source = r.derive(spec, admitted)
		if source == nil {
			return
		}
	}
	for _, e := range admitted {
		switch h := e.byName[host]; {
		case e == source:
			res.rules[e.key] = spec.Rules
		case h.Use != ingress.Direct:
			res.add(e, Info, ReasonIgnored, "the alias or redirect from %s to %s is ignored, because another Ingress defines %[1]s", host, route.HostText(h.Target))
		}
	}
	r.addCertificate(res, spec, admitted)
	hasTLS := host != route.AnyHost && (spec.Secret != "" || spec.Issuer != "")
	spec.Rules = slices.Clone(spec.Rules)
	for i := range spec.Rules {
		options := &spec.Rules[i].Options
		// Rules without a host are also reached by address, for which there is no valid certificate.
		// They are redirected only to protect credentials.
		options.RedirectToHTTPS = options.RedirectToHTTPS && (hasTLS || spec.Secret != "" && options.Authenticates())
	}
	res.spec = spec
}

// admit returns the Ingresses that may define rules for a host, and records an issue for each of
// the others.
func (res *resolution) admit(host string, o *ownership) (admitted []*entry) {
	var rival *entry
	for _, e := range o.ingresses() {
		switch {
		case o.admitted[e.key.Namespace]:
			admitted = append(admitted, e)
		case slices.Contains(o.yielded, e):
			res.add(e, Problem, ReasonHostConflict, "its rules for %s are not used, because the source of this preview uses the host; give the preview its own host name", route.HostText(host))
		case o.owner != nil:
			if rival == nil {
				rival = e
			}
			res.add(e, Problem, ReasonHostConflict, "its rules for %s are not used, because namespace %s claimed the host first (%s %s); %s",
				route.HostText(host), o.owner.key.Namespace, o.owner.noun(), nameOf(o.owner), o.remedy(host, e))
		default:
			w := o.wildcardOwner()
			res.add(e, Problem, ReasonHostConflict, "its rules for %s are not used, because namespace %s claimed %s first (%s %s); %s",
				host, w.key.Namespace, ingress.Wildcard(host), w.noun(), nameOf(w), o.remedy(host, e))
		}
	}
	if rival != nil {
		res.add(o.owner, Info, ReasonHostConflict, "ingress %s also has rules for %s; they are not used, because namespace %s claimed the host first",
			nameOf(rival), route.HostText(host), o.owner.key.Namespace)
	}
	return admitted
}

// derive sets the rules of a Site whose host is an alias or a redirect, and returns the Ingress
// that requests the alias or redirect. An alias gets the rules of all Ingresses for its target, so
// that it cannot bypass an Ingress that protects a path.
func (r *Resolver) derive(spec *ingress.SiteSpec, admitted []*entry) *entry {
	for _, e := range admitted {
		h := e.byName[spec.Host]
		if !r.ownership(h.Target).admitted[e.key.Namespace] {
			continue
		}
		target := r.resolve(h.Target).spec
		switch {
		case target == nil: // the Ingress changed while it was being resolved
			continue
		case h.Use == ingress.Alias:
			spec.Rules = slices.Clone(target.Rules)
			for i := range spec.Rules { // the alias may have a certificate even if its target has none
				rule := &spec.Rules[i]
				if rule.Kind != route.KindIngress || rule.Problem != "" {
					continue
				}
				if source := r.entry(state.Key{Kind: e.key.Kind, Namespace: rule.Namespace, Name: rule.Ingress}); source != nil {
					rule.Options.RedirectToHTTPS = source.settings.Options.RedirectToHTTPS
				}
			}
		default:
			scheme := "http://"
			if target.Secret != "" || target.Issuer != "" || e.settings.Options.ForceHTTPS {
				scheme = "https://"
			}
			spec.Rules = []route.Rule{{
				Path: "/", Type: route.Prefix, Namespace: e.key.Namespace, Ingress: e.key.Name,
				Options: route.Options{Redirect: &route.Redirect{URL: scheme + h.Target, Code: http.StatusPermanentRedirect, KeepURI: true}},
			}}
		}
		return e
	}
	return nil
}

// A pathKey is equal for rules that match the same requests.
type pathKey struct {
	pathType route.PathType
	path     string
}

func keyOf(rule *route.Rule) pathKey {
	switch rule.Type {
	case route.Prefix:
		return pathKey{rule.Type, strings.TrimSuffix(route.Clean(rule.Path), "/")}
	case route.Exact:
		return pathKey{rule.Type, route.Clean(rule.Path)}
	}
	return pathKey{rule.Type, rule.Path}
}

// addRules merges the rules of Ingresses, which are sorted by age, into a Site.
func (r *Resolver) addRules(res *resolution, spec *ingress.SiteSpec, entries []*entry) {
	winners := map[pathKey]*entry{}
	size := 0
	// Rules with an invalid path come last, because their path is only an approximation.
	for _, invalid := range []bool{false, true} {
		for _, e := range entries {
			for _, rule := range e.rules[spec.Host] {
				if (rule.Problem != "") != invalid {
					continue
				}
				key := keyOf(&rule)
				text := RuleText(spec.Host, &rule)
				winner := winners[key]
				switch {
				case invalid:
					res.add(e, Problem, ReasonInvalidPath, "a rule for %s is unusable: %s", route.HostText(spec.Host), rule.Problem)
				case winner == e:
					rule.Problem = "an earlier rule has the same path"
					res.add(e, Info, ReasonPathConflict, "it has several rules for %s; only the first is used", text)
				case winner != nil && rule.Type == route.Default && sameDefault(winner, e):
					continue
				case winner != nil:
					rule.Problem = "the older ingress " + nameOf(winner) + " has the same path"
					res.add(e, Problem, ReasonPathConflict, "its rule for %s is not used, because %s; remove one of the two rules", text, rule.Problem)
					res.add(winner, Info, ReasonPathConflict, "ingress %s also has a rule for %s; that rule is not used, because its Ingress is newer", nameOf(e), text)
				default:
					r.checkRule(res, e, &rule, text)
				}
				if winner == nil {
					winners[key] = e
					size = res.appendRule(spec, e, &rule, size)
				}
				res.rules[e.key] = append(res.rules[e.key], rule)
			}
		}
	}
}

// checkRestrictions records an issue for each restricted path that covers fewer requests than in
// ingress-nginx, where one regular expression turns all paths of its host into expressions.
func (res *resolution) checkRestrictions(spec *ingress.SiteSpec, entries []*entry) {
	i := slices.IndexFunc(spec.Rules, func(rule route.Rule) bool { return rule.Type == route.Regexp && rule.Problem == "" })
	if i < 0 {
		return
	}
	for _, e := range entries {
		for _, rule := range res.rules[e.key] {
			if e.settings.Restricted() && rule.Type == route.Prefix && rule.Path != "/" && rule.Problem == "" {
				res.add(e, Info, ReasonIgnored, "its restriction of %s is case-sensitive, although ingress-nginx would ignore case because "+
					`ingress %s/%s has a regular expression for the host; to ignore case, set %suse-regex: "true"`,
					RuleText(spec.Host, &rule), spec.Rules[i].Namespace, spec.Rules[i].Ingress, ingress.NginxPrefix)
			}
		}
	}
}

// sameDefault reports whether two Ingresses with rules handle unmatched requests in the same way.
func sameDefault(a, b *entry) bool {
	return a.key.Namespace == b.key.Namespace && len(b.ing.Spec.Rules) > 0 &&
		reflect.DeepEqual(a.ing.Spec.DefaultBackend, b.ing.Spec.DefaultBackend) && reflect.DeepEqual(a.settings, b.settings)
}

// appendRule adds a rule to a Site. size is the encoded size of the Site's rules so far, and the
// result is the new size.
func (res *resolution) appendRule(spec *ingress.SiteSpec, e *entry, rule *route.Rule, size int) int {
	if rule.Problem != "" {
		rule.Options = route.Options{}
	}
	n := encodedSize(rule)
	if size+n > maxRuleBytes {
		rule.Problem = "the host has too many rules"
		rule.Options = route.Options{}
		res.add(e, Problem, ReasonTooManyRules, "some of its rules for %s are unusable, because the host's rules exceed %d KiB; "+
			"use fewer paths or shorter annotations", route.HostText(spec.Host), maxRuleBytes>>10)
		n = encodedSize(rule)
		if size+n > maxSiteBytes {
			return size
		}
	}
	spec.Rules = append(spec.Rules, *rule)
	return size + n
}

func encodedSize(rule *route.Rule) int {
	body, _ := json.Marshal(rule) // a rule has only strings and numbers
	return len(body) + len(",")
}

// nameOf names an object in the form that the API hides from the users of other namespaces.
func nameOf(e *entry) string { return e.key.Namespace + "/" + e.key.Name }
