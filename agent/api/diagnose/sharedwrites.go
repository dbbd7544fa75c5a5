package diagnose

import (
	"fmt"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/store"
)

// sharedWriteProblems returns a problem for each claim that several replicas of a workload write to.
// If only an autoscaler could cause that, it adds a note to health instead.
func (dg *Diagnoser) sharedWriteProblems(obj object.Object, health *kind.Health) (out []Problem) {
	writes, _ := store.SharedWrites(dg.Cfg.Consensus.Store(), obj, nil) // summarize reports rows that cannot be decoded
	for _, w := range writes {
		text := fmt.Sprintf("%s %s/%s: %s", object.KindOf(obj).Singular, obj.GetNamespace(), obj.GetName(), w)
		switch {
		case w.Autoscaler != "":
			health.Notes = append(health.Notes, text)
		case !w.Blocked(): // otherwise the workload's health reports the Pending Pods
			out = append(out, objectProblem(object.KeyOf(obj), "writers:"+w.Claim.Name, text))
		}
	}
	return out
}

// explainSharedWrites describes the claims that several replicas of a workload write to.
func (dg *Diagnoser) explainSharedWrites(explanation *printer.Explanation, obj object.Object) {
	writes, _ := store.SharedWrites(dg.Cfg.Consensus.Store(), obj, nil) // status reports the error
	for _, w := range writes {
		explanation.Add("writers", explanation.Now, "Several replicas share the claim "+w.Claim.Name, w.String())
	}
}
