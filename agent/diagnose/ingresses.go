package diagnose

import (
	"fmt"

	"github.com/skein-dev/skein/agent/printer"
	"github.com/skein-dev/skein/agent/sites"
	"github.com/skein-dev/skein/consensus/state"
)

func (dg *Diagnoser) siteResolver() *sites.Resolver {
	return sites.New(dg.Cfg.Consensus.Store(), dg.Cfg.Sealer, dg.Cfg.Now())
}

// relateIngress adds the rules and the issues of an Ingress to its description.
func (dg *Diagnoser) relateIngress(out *printer.Related, key state.Key) {
	report := dg.siteResolver().Diagnose(key)
	out.Hosts = report.Hosts
	for _, issue := range report.Issues {
		out.Warnings = append(out.Warnings, issue.Message)
	}
}

// summarizeIngresses adds the most severe issue of each Ingress to o.
func (dg *Diagnoser) summarizeIngresses(o *Overview, ingresses []*state.Row) error {
	r, sources := dg.siteResolver(), dg.newPodSources()
	for _, row := range ingresses {
		report := r.Diagnose(row.Key)
		if err := sources.summarizeBackends(o, row.Key, &report); err != nil {
			return err
		}
		issues := report.Issues
		if len(issues) == 0 || issues[0].Level == sites.Info {
			continue
		}
		text := fmt.Sprintf("ingress %s/%s: %s", row.Key.Namespace, row.Key.Name, issues[0].Message)
		if len(issues) > 1 && issues[1].Level == sites.Problem {
			text += fmt.Sprintf(` (for more problems, see "skein describe ingress %s -n %s")`, row.Key.Name, row.Key.Namespace)
		}
		if issues[0].Level == sites.Problem {
			o.add(objectProblem(row.Key, "health", text))
		} else {
			o.Notes = append(o.Notes, text)
		}
	}
	return nil
}
