package diagnose

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/reconcile"
)

// failureExpiry is how long a controller's failure counts as current. Each retry renews the
// failure's Event, so an Event older than this was left by an earlier leader.
const failureExpiry = 4 * reconcile.MaxBackoff

// controllerFailure returns the error that currently blocks a controller from acting on the object
// with this UID, or "".
func (dg *Diagnoser) controllerFailure(uid string) string {
	var last *corev1.Event
	for _, row := range dg.eventsFor(uid) {
		e, err := object.Decode[corev1.Event](row)
		if err != nil || e.Reason != core.ReasonReconcileFailed && e.Reason != core.ReasonReconcileRecovered {
			continue
		}
		if last == nil || core.CompareEvents(last, e) < 0 {
			last = e
		}
	}
	if last == nil || last.Reason != core.ReasonReconcileFailed || dg.Cfg.Now().Sub(core.LastSeen(last)) > failureExpiry {
		return ""
	}
	return kind.OneLine(last.Message)
}

func (dg *Diagnoser) explainControllerFailure(e *kind.Explanation, obj object.Object) {
	if reason := dg.controllerFailure(string(obj.GetUID())); reason != "" {
		addProblems(e, kind.Finding{About: "controller", At: e.Now, Title: "The leader cannot reconcile this object", Lines: []string{reason}})
	}
}

// addProblems puts problems at the start of an explanation, and removes its "No problems found"
// finding.
func addProblems(e *kind.Explanation, problems ...kind.Finding) {
	if len(problems) > 0 {
		e.Findings = slices.Concat(problems, slices.DeleteFunc(e.Findings, func(m kind.Finding) bool { return m.About == "fine" }))
	}
}
