package printer

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
)

// An Explanation describes why an object is in its current state.
type Explanation = kind.Explanation

// Explain returns the explanation for an object, or nil if its kind provides none.
func Explain(obj object.Object, from kind.Facts, now time.Time) *Explanation {
	k := object.KindOf(obj)
	if k.Explain == nil {
		return nil
	}
	e := &Explanation{Object: k.Singular + "/" + obj.GetName(), Now: now}
	k.Explain(e, obj, from)
	if set, ok := obj.(*appsv1.StatefulSet); ok {
		explainNotAdmitted(e, set)
	}
	return e
}

// ReasonNotAdmitted is the reason of a StatefulSet's ReplicaFailure condition if a Pod or claim did
// not pass Pod Security or the admission webhooks.
const ReasonNotAdmitted = "NotAdmitted"

// explainNotAdmitted replaces the advice for a missing Pod, which assumes that a claim is blocked.
func explainNotAdmitted(e *Explanation, set *appsv1.StatefulSet) {
	if !slices.ContainsFunc(set.Status.Conditions, func(c appsv1.StatefulSetCondition) bool { return c.Reason == ReasonNotAdmitted }) {
		return
	}
	if i := slices.IndexFunc(e.Findings, func(f kind.Finding) bool { return f.About == "claim" }); i >= 0 {
		e.Findings[i].About = "admission"
		e.Findings[i].Lines = []string{"The Pod will be created once Pod Security and the admission webhooks allow it."}
	}
}
