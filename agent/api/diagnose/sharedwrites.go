package diagnose

import (
	"fmt"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/store"
)

// addSharedWrites adds a warning for each claim that several replicas of a workload write to. That is
// not a problem, because only the user knows whether the application supports it. If only an
// autoscaler could cause it, addSharedWrites adds a note instead.
func (dg *Diagnoser) addSharedWrites(o *Overview, obj object.Object) {
	writes, _ := store.SharedWrites(dg.Cfg.Consensus.Store(), obj, nil) // summarize reports rows that cannot be decoded
	for _, w := range writes {
		text := fmt.Sprintf("%s %s/%s: %s", object.KindOf(obj).Singular, obj.GetNamespace(), obj.GetName(), w)
		switch {
		case w.Autoscaler != "":
			o.Notes = append(o.Notes, text)
		case !w.Blocked(): // otherwise the workload's health reports the Pending Pods
			o.Warnings = append(o.Warnings, text)
		}
	}
}

// explainSharedWrites describes the claims that several replicas of a workload write to.
func (dg *Diagnoser) explainSharedWrites(explanation *printer.Explanation, obj object.Object) {
	writes, _ := store.SharedWrites(dg.Cfg.Consensus.Store(), obj, nil) // status reports the error
	for _, w := range writes {
		explanation.Add("writers", explanation.Now, "Several replicas share the claim "+w.Claim.Name, w.String())
	}
}
