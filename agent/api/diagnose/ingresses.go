package diagnose

import (
	"fmt"

	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

func (dg *Diagnoser) siteResolver() *sites.Resolver {
	return sites.New(dg.Cfg.Consensus.Store(), dg.Cfg.Sealer, dg.Cfg.Now())
}

// relateIngress adds the rules and the issues of an Ingress to its description.
func (dg *Diagnoser) relateIngress(out *printer.Related, key state.Key) {
	report := dg.siteResolver().Diagnose(key, dg.Cfg.Cluster.Ranges)
	for _, h := range report.Hosts {
		out.Hosts = append(out.Hosts, printer.Host{Host: h.Host, Site: h.Site, Rules: h.Rules})
	}
	for _, issue := range report.Issues {
		out.Warnings = append(out.Warnings, issue.Message)
	}
}

// summarizeIngresses adds the most severe issue of each Ingress to o.
func (dg *Diagnoser) summarizeIngresses(o *Overview, ingresses []*state.Row) error {
	r := dg.siteResolver()
	sources := dg.newPodSources()
	for _, row := range ingresses {
		report := r.Diagnose(row.Key, dg.Cfg.Cluster.Ranges)
		var rules []route.Rule
		for _, h := range report.Hosts {
			rules = append(rules, h.Rules...)
		}
		if err := sources.summarizeBackends(o, row.Key, rules); err != nil {
			return err
		}
		summarizeIssues(o, row.Key, report.Issues)
	}
	return nil
}

// summarizeIssues adds the first issue of an Ingress or a Gateway API object to o.
func summarizeIssues(o *Overview, key state.Key, issues []sites.Issue) {
	if len(issues) == 0 || issues[0].Level == sites.Info {
		return
	}
	text := routingName(key) + ": " + issues[0].Message
	if len(issues) > 1 && issues[1].Level == sites.Problem {
		text += fmt.Sprintf(` (for more problems, see "skein describe %s %s -n %s")`, routingNoun(key), key.Name, key.Namespace)
	}
	if issues[0].Level == sites.Problem {
		o.add(objectProblem(key, "health", text))
	} else {
		o.Notes = append(o.Notes, text)
	}
}
