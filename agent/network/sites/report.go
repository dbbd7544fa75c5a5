package sites

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// A Level is the severity of an Issue.
type Level uint8

// These are the levels, from least to most severe. The cluster's status lists only notes and
// problems.
const (
	Info    Level = iota // a setting has no effect, or another Ingress is affected
	Note                 // the Ingress is not served, which may be intended
	Problem              // some requests fail or do not reach the Ingress's backend
)

// Reasons of Issues and of the Events about Ingresses.
const (
	ReasonUnknownClass       = "UnknownClass"
	ReasonOtherController    = "OtherController"
	ReasonInvalidAnnotation  = "InvalidAnnotation"
	ReasonIgnored            = "SettingIgnored"
	ReasonHostConflict       = "HostConflict"
	ReasonPathConflict       = "PathConflict"
	ReasonInvalidPath        = "InvalidPath"
	ReasonInvalidBackend     = "InvalidBackend"
	ReasonInvalidAuthSecret  = "InvalidAuthSecret"
	ReasonInvalidAuthService = "InvalidAuthService"
	ReasonInvalidTLSSecret   = "InvalidTLSSecret"
	ReasonBlockedByPolicy    = "BlockedByNetworkPolicy"
	ReasonTooManyRules       = "TooManyRules"
	ReasonTooManyHosts       = "TooManyHosts"
	ReasonPending            = "Pending"
)

// An Issue is something that the author of an Ingress should know.
type Issue struct {
	Level   Level
	Reason  string
	Message string // printed after the name of the Ingress and a colon
}

// A Report describes how the router handles an Ingress.
type Report struct {
	Accepted bool // its class is one that the router serves
	Served   bool // at least one of its hosts has a Site that admits its namespace
	Hosts    []HostReport
	Issues   []Issue // most severe first
}

// A HostReport describes how the router handles one host of an Ingress.
type HostReport struct {
	ingress.Host
	// Site is nil if the Ingress's rules for the host are not used.
	Site *ingress.SiteSpec
	// Rules are the Ingress's rules. Problem is set for each one that is unusable or not used.
	Rules []route.Rule
	// Issues is the subset of the Report's issues that concern only this host.
	Issues []Issue
}

// maxIssues is the number of Issues that a Report lists in full.
const maxIssues = 20

// Check reports on an Ingress. The report is empty if the Ingress does not exist.
func (r *Resolver) Check(key state.Key) Report {
	report := r.check(key)
	report.Issues = summarize(report.Issues)
	return report
}

func (r *Resolver) check(key state.Key) Report {
	e := r.entry(key)
	if e == nil {
		return Report{}
	}
	out := Report{Accepted: r.Accepts(e.ing)}
	if !out.Accepted {
		for _, h := range e.hosts {
			out.Hosts = append(out.Hosts, HostReport{Host: h, Rules: unused(e.rules[h.Name], "the router does not serve this Ingress class")})
		}
		out.Issues = []Issue{r.classIssue(e.ing)}
		return out
	}
	var issues []Issue
	for _, p := range e.settings.Errors {
		issues = append(issues, Issue{Problem, ReasonInvalidAnnotation, "all of its requests get status 503: " + problemText(p)})
	}
	for _, h := range e.hosts {
		res := r.resolve(h.Name)
		report := HostReport{Host: h}
		if r.ownership(h.Name).admitted[key.Namespace] {
			report.Site = res.spec
			report.Rules = res.rules[key]
		} else {
			report.Rules = unused(e.rules[h.Name], "another namespace owns the host")
		}
		report.Issues = res.issues[key]
		out.Served = out.Served || report.Site != nil
		out.Hosts = append(out.Hosts, report)
		issues = append(issues, res.issues[key]...)
		if report.Site != nil {
			issues = append(issues, r.wildcardIssues(e, h.Name)...)
		}
	}
	issues = append(issues, r.authHostIssues(e)...)
	for _, p := range slices.Concat(e.settings.Warnings, e.warnings) {
		issues = append(issues, Issue{Info, ReasonIgnored, problemText(p)})
	}
	out.Issues = issues
	return out
}

func unused(rules []route.Rule, why string) []route.Rule {
	rules = slices.Clone(rules)
	for i := range rules {
		rules[i].Problem = why
	}
	return rules
}

// wildcardIssues reports the hosts of other namespaces that an Ingress's wildcard matches.
func (r *Resolver) wildcardIssues(e *entry, host string) (out []Issue) {
	if !strings.HasPrefix(host, "*.") {
		return nil
	}
	for _, name := range r.matchedBy(host) {
		switch o := r.ownership(name); {
		case len(out) == 3:
			return out
		case o.owner == nil && len(o.claimants) > 0:
			out = append(out, Issue{Info, ReasonHostConflict, fmt.Sprintf(
				"the rules for host %s of namespace %s (%s %s) are not used, because %s was claimed first",
				name, o.claimants[0].key.Namespace, o.claimants[0].noun(), nameOf(o.claimants[0]), host)})
		case o.owner != nil && o.owner.key.Namespace != e.key.Namespace:
			out = append(out, Issue{Info, ReasonHostConflict, fmt.Sprintf(
				"%s does not receive the requests for host %s of namespace %s", host, name, o.owner.key.Namespace)})
		}
	}
	return out
}

// summarize sorts issues by severity, removes duplicates and limits their number.
func summarize(issues []Issue) []Issue {
	seen := map[Issue]bool{}
	issues = slices.DeleteFunc(issues, func(i Issue) bool {
		duplicate := seen[i]
		seen[i] = true
		return duplicate
	})
	slices.SortStableFunc(issues, func(a, b Issue) int { return cmp.Compare(b.Level, a.Level) })
	if len(issues) > maxIssues+1 {
		issues[maxIssues].Message = fmt.Sprintf("and %d more warnings", len(issues)-maxIssues)
		issues = issues[:maxIssues+1]
	}
	return issues
}

// problemText formats a problem with a field or an annotation as one line.
func problemText(p schema.Problem) string {
	text := p.Path + ": " + p.Msg
	if key, ok := strings.CutPrefix(p.Path, "metadata.annotations"); ok {
		text = "annotation " + strings.Trim(key, `.["]`) + ": " + p.Msg
	}
	if p.Hint != "" {
		text += "; " + p.Hint
	}
	return text
}

// RuleText names a rule in a message.
func RuleText(host string, rule *route.Rule) string {
	path := kind.ClipTo(kind.OneLine(rule.Path), 80)
	switch {
	case rule.Type == route.Default:
		return "the default backend of " + route.HostText(host)
	case host == route.AnyHost:
		return path + " on any host"
	}
	return host + path
}
