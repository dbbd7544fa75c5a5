package diagnose

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
)

// failureExpiry is how long a controller's failure counts as current. Each retry renews the
// failure's Event, so an Event older than this was left by an earlier leader.
const failureExpiry = 4 * reconcile.MaxBackoff

// controllerFailure returns the error that currently blocks a controller from acting on the object
// with this UID, or "".
func (dg *Diagnoser) controllerFailure(uid string) string {
	var last *corev1.Event
	store := dg.Cfg.Consensus.Store()
	for _, row := range store.List(object.KindEvent, "", object.AboutIndex(uid)) {
		e, err := object.Shared[corev1.Event](row)
		if err != nil || e.Reason != core.ReasonReconcileFailed && e.Reason != core.ReasonReconcileRecovered {
			continue
		}
		ref := &e.InvolvedObject
		if subject, ok := store.Get(state.Key{Kind: ref.Kind, Namespace: ref.Namespace, Name: ref.Name}); !ok || subject.UID != uid {
			continue // a client of another namespace can put any UID into an Event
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
	reason := dg.refusal(obj)
	explained := slices.ContainsFunc(e.Findings, func(f kind.Finding) bool { return strings.Contains(f.Title+strings.Join(f.Lines, ""), reason) })
	if reason != "" && !explained {
		addProblems(e, kind.Finding{About: "admission", At: e.Now, Title: "Its new Pods are refused", Lines: []string{reason}})
	}
}

// refusalExpiry is how long a refusal counts as current. The leader renews the Event about once a
// minute.
const refusalExpiry = 90 * time.Second

// refusal returns why a workload currently cannot create Pods, or "".
func (dg *Diagnoser) refusal(obj object.Object) string {
	if k := object.KindOf(obj); k.PodTemplate == nil || k.Name == object.KindPod {
		return ""
	}
	var last *corev1.Event
	for _, row := range dg.Store.EventsAbout(obj.GetNamespace(), string(obj.GetUID())) {
		if e, err := object.Shared[corev1.Event](row); err == nil && e.Reason == "FailedCreate" && (last == nil || core.CompareEvents(last, e) < 0) {
			last = e
		}
	}
	if last == nil || dg.Cfg.Now().Sub(core.LastSeen(last)) > refusalExpiry {
		return ""
	}
	pods, err := dg.PodsOwnedBy(obj.GetNamespace(), string(obj.GetUID()))
	if err != nil || slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return p.CreationTimestamp.After(core.LastSeen(last)) }) {
		return "" // the explanation of the workload reports the error
	}
	return kind.OneLine(last.Message)
}

// addProblems puts problems at the start of an explanation, and removes its "No problems found"
// finding.
func addProblems(e *kind.Explanation, problems ...kind.Finding) {
	if len(problems) > 0 {
		e.Findings = slices.Concat(problems, slices.DeleteFunc(e.Findings, func(m kind.Finding) bool { return m.About == "fine" }))
	}
}
