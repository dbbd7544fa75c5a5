package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// gatewayIssues returns the issues of a Gateway or a route.
func (c *siteChecker) gatewayIssues(key state.Key) []sites.Issue {
	if c.gateways == nil {
		c.gateways = gatewayReports(c.resolver)
	}
	if report := c.gateways[key]; report != nil {
		return sites.GatewayIssues(report)
	}
	return nil
}

// gatewayWithOwnPort returns a Gateway that serves a name on a port that it does not share, or nil.
func (c *siteChecker) gatewayWithOwnPort(name, port string) *gateway.Gateway {
	for host := range route.Hosts(name) {
		for _, g := range c.resolver.Gateways().Gateways {
			if slices.ContainsFunc(g.Hosts, func(h *gateway.Host) bool { return h.Name == host && route.ScopePort(h.Scope) == port }) {
				return g
			}
		}
	}
	return nil
}

func addOwnPort(t *siteTarget) {
	key := t.gateway.Row.Key
	t.add("host", checkWarning, "%s serves %s on an address or port of its own, which this command does not check", routingName(key), t.Host).
		Hint = fmt.Sprintf(`run "skein -n %s explain gateway/%s", and the same command for its routes`, key.Namespace, key.Name)
}

// addGatewayProblems reports the problems of the Gateways and routes that name the target's host,
// because the user may expect one of them to serve it.
func (c *siteChecker) addGatewayProblems(t *siteTarget, result skeinv1.SiteCheck_Result) {
	for _, key := range c.resolver.GatewayObjectsFor(t.Host) {
		issues := c.gatewayIssues(key)
		if len(issues) > 0 && issues[0].Level == sites.Problem && key != t.owner && len(t.Checks) < maxSameChecks {
			t.add("host", result, "%s: %s", routingName(key), issues[0].Message).
				Hint = fmt.Sprintf(`for details, run "skein -n %s explain %s/%s"`, key.Namespace, routingNoun(key), key.Name)
		}
	}
}

// addRouteRule reports what a usable rule of a route does with requests.
func addRouteRule(t *siteTarget, name string, rule *route.Rule) {
	if to := rule.Filters.Redirect; to != nil {
		t.add("rule", checkOK, "%s responds with a redirect (status %d)", name, cmp.Or(to.Code, 302))
		return
	}
	shares := sites.Shares(rule)
	total := 0.0
	for _, share := range shares {
		total += float64(share.Weight)
	}
	var parts []string
	hint := fmt.Sprintf(`change the rule with "skein -n %s edit %s/%s"`, rule.Namespace, routingNoun(ruleOwner(rule)), rule.Ingress)
	for _, share := range shares {
		percent := fmt.Sprintf("%.3g%%", 100*float64(share.Weight)/total)
		part := fmt.Sprintf("port %s of service %s", share.Port, serviceName(share.Target, rule.Namespace))
		switch {
		case share.Problem != "":
			t.add("rule", checkProblem, "%s of the requests for %s fail: %s", percent, name, share.Problem).Hint = hint
		case share.Service == "":
			t.add("rule", checkProblem, "the rule for %s has no backend", name).Hint = hint
		case len(shares) > 1:
			parts = append(parts, part+" ("+percent+")")
		default:
			parts = append(parts, part)
		}
	}
	if len(parts) > 0 {
		t.add("rule", checkOK, "%s goes to %s", name, strings.Join(parts, ", "))
	}
}

// serviceName names the Service of a target, with its namespace if that is not the given one.
func serviceName(target route.Target, namespace string) string {
	if target.Namespace == namespace {
		return target.Service
	}
	return target.Namespace + "/" + target.Service
}

// conditionText describes the conditions of a rule in addition to its path.
func conditionText(rule *route.Rule) (text string) {
	m := &rule.Match
	if m.Scheme != "" {
		text += ", " + strings.ToUpper(m.Scheme) + " only"
	}
	if m.Method != "" {
		text += ", method " + m.Method
	}
	for _, h := range m.Headers {
		text += ", header " + h.Name
	}
	for _, q := range m.Query {
		text += ", query parameter " + q.Name
	}
	if rule.Kind == route.KindGRPCRoute {
		text += ", gRPC"
	}
	return text
}
