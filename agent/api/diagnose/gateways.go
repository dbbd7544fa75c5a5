package diagnose

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// routingNoun returns the word for the kind of an Ingress or a Gateway API object, such as
// "httproute".
func routingNoun(key state.Key) string {
	if key.Kind == object.KindIngress {
		return "ingress"
	}
	return strings.ToLower(gateway.KindName(key.Kind))
}

// routingName names an Ingress or a Gateway API object in a message.
func routingName(key state.Key) string {
	return routingNoun(key) + " " + strings.TrimPrefix(key.Namespace+"/"+key.Name, "/")
}

// ruleOwner returns the key of the Ingress or the route that defines a rule.
func ruleOwner(rule *route.Rule) state.Key {
	return state.Key{Kind: gateway.RowKind(rule.Kind), Namespace: rule.Namespace, Name: rule.Ingress}
}

// ruleBackends returns the Service ports whose responses the clients of some rules receive.
func ruleBackends(rules []route.Rule) (out []route.Target) {
	seen := map[route.Target]bool{}
	for i := range rules {
		if rule := &rules[i]; rule.Problem == "" && rule.Options.Redirect == nil && rule.Filters.Redirect == nil {
			for _, share := range sites.Shares(rule) {
				if share.Problem == "" && share.Service != "" && !seen[share.Target] {
					seen[share.Target] = true
					out = append(out, share.Target)
				}
			}
		}
	}
	return out
}

// gatewayReports returns the reports on Gateway API objects. It omits the objects that only concern
// other controllers.
func gatewayReports(r *sites.Resolver) map[state.Key]*gateway.Report {
	ours := map[state.Key]bool{}
	for _, g := range r.Gateways().Gateways {
		ours[g.Row.Key] = g.Ours
	}
	out := map[state.Key]*gateway.Report{}
	for _, report := range r.GatewayReports() {
		if key := report.Row.Key; ours[key] || key.Kind == builtin.GatewayClasses || len(report.Issues)+len(report.Rules) > 0 {
			out[key] = report
		}
	}
	return out
}

// gatewayReport returns the report on an object. It returns nil if the router is not responsible
// for the object.
func (dg *Diagnoser) gatewayReport(key state.Key) *gateway.Report {
	if gateway.KindName(key.Kind) == "" {
		return nil
	}
	return gatewayReports(dg.siteResolver())[key]
}

// summarizeGateways adds the most severe issue of each Gateway and route that list returns to o.
func (dg *Diagnoser) summarizeGateways(o *Overview, list func(kind string) []*state.Row) error {
	rows := slices.Concat(list(builtin.Gateways), list(builtin.HTTPRoutes), list(builtin.GRPCRoutes))
	if len(rows) == 0 {
		return nil
	}
	reports := gatewayReports(dg.siteResolver())
	sources := dg.newPodSources()
	for _, row := range slices.Concat(list(builtin.GatewayClasses), rows) {
		if report := reports[row.Key]; report != nil {
			if err := sources.summarizeBackends(o, row.Key, report.Rules); err != nil {
				return err
			}
			summarizeIssues(o, row.Key, sites.GatewayIssues(report))
		}
	}
	return nil
}

// relateGateway adds the issues of a Gateway API object to its description.
func (dg *Diagnoser) relateGateway(out *printer.Related, key state.Key) {
	if report := dg.gatewayReport(key); report != nil {
		for _, issue := range sites.GatewayIssues(report) {
			out.Warnings = append(out.Warnings, issue.Message)
		}
	}
}

// explainGateway explains a Gateway API object by its issues and its backends.
func (f *facts) explainGateway(report *gateway.Report) *kind.Explanation {
	key := report.Row.Key
	e := &kind.Explanation{Object: routingNoun(key) + "/" + key.Name, Now: f.Cfg.Now()}
	issues := sites.GatewayIssues(report)
	switch {
	case len(report.Addresses) > 0:
		e.State = e.Object + " is served at " + listNames(report.Addresses)
	case len(report.Rules) > 0:
		e.State = e.Object + " is served by the router"
	case key.Kind == builtin.GatewayClasses:
		e.State = e.Object + " belongs to the router"
	default:
		e.State = e.Object + " is not served"
	}
	for _, issue := range issues {
		if issue.Level == sites.Info {
			e.Add("note", e.Now, "Note: "+issue.Message)
		} else {
			e.Add("condition", e.Now, issue.Reason+": "+issue.Message)
		}
	}
	sources := f.newPodSources()
	for _, target := range ruleBackends(report.Rules) {
		svc, _ := getObject[corev1.Service](f.Diagnoser, state.Key{Kind: object.KindService, Namespace: target.Namespace, Name: target.Service})
		if svc == nil || svc.Namespace != key.Namespace { // the caller may not be allowed to read other namespaces
			continue
		}
		if b, err := sources.backendState(svc); !f.failed(err) && b.ready == 0 && b.asleep == "" {
			e.Add("service", e.Now, "service/"+svc.Name+" has no ready endpoints",
				fmt.Sprintf(`For details, run "skein -n %s explain svc/%s".`, svc.Namespace, svc.Name))
		}
		if problem := routernet.PolicyProblem(f.Cfg.Consensus.Store(), f.Cfg.Cluster.Ranges, svc.Namespace, svc.Name, target.Port); problem != "" {
			e.Add("policy", e.Now, "The router cannot reach service/"+svc.Name, problem)
		}
	}
	if len(e.Findings) == 0 {
		e.Add("fine", e.Now, "No problems found.")
	}
	return e
}
