package diagnose

import (
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apiregistration"
)

// apiServiceProblems reports the aggregated APIs that are down.
func (dg *Diagnoser) apiServiceProblems() (out []Problem) {
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindAPIService, "", "") {
		api, err := object.Shared[apiregistration.APIService](row)
		if err != nil || apiregistration.Outage(api) == "" {
			continue
		}
		p := objectProblem(row.Key, "available", "apiservice/"+api.Name+" is unavailable, so requests for its API fail: "+apiregistration.Outage(api))
		ref := api.Spec.Service
		switch apiregistration.Availability(api).Reason {
		case apiregistration.ReasonServiceNotFound, apiregistration.ReasonDefinedLocally:
			p.Remedy = "skein describe apiservice/" + api.Name
		default:
			p.Remedy = "skein explain service/" + ref.Name + backend.NamespaceFlag(ref.Namespace)
		}
		out = append(out, p)
	}
	return out
}
