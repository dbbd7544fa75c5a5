package diagnose

import (
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// stuckAfter is how long a finalizer may hold an object before "skein status" reports it.
	stuckAfter = time.Minute
	maxHolds   = 10 // listed for one object, and for the cluster
)

// holdsOn returns the holds that delay the deletion of an object: its own, those on the contents of
// a namespace, and those on the dependents of an object that is deleted in the foreground.
func (dg *Diagnoser) holdsOn(key state.Key) (holds []*object.Hold) {
	store := dg.Cfg.Consensus.Store()
	root, ok := store.Get(key)
	if !ok {
		return nil
	}
	pending := []*state.Row{root}
	if key.Kind == object.KindNamespace {
		pending = append(pending, store.List(state.AllKinds, key.Name, object.IndexFinalizing)...)
	}
	for seen := map[state.Key]bool{}; len(pending) > 0 && len(holds) < maxHolds; pending = pending[1:] {
		row := pending[0]
		if seen[row.Key] || !object.Finalizing(row) {
			continue
		}
		seen[row.Key] = true
		if hold := holdOf(row); hold != nil {
			holds = append(holds, hold)
		} else if row.Key.Namespace != "" { // a cluster-scoped owner would reveal objects of any namespace
			pending = append(pending, object.Dependents(store, row)...)
		}
	}
	return holds
}

func holdOf(row *state.Row) *object.Hold {
	meta, err := object.Meta(row)
	if err != nil {
		return nil // "skein get" reports the decoding error
	}
	return object.HoldOf(row.Key, meta)
}

// holdLines describes the holds that delay the deletion of an object.
func (dg *Diagnoser) holdLines(key state.Key) (lines []string) {
	for _, hold := range dg.holdsOn(key) {
		lines = append(lines, hold.String())
	}
	return lines
}

// explainHolds adds the holds on an object to e. If e is nil, because the kind has no explanation
// of its own, it returns a new explanation if there are holds.
func (dg *Diagnoser) explainHolds(e *kind.Explanation, obj object.Object) *kind.Explanation {
	var findings []kind.Finding
	for _, hold := range dg.holdsOn(object.KeyOf(obj)) {
		findings = append(findings, kind.Finding{About: "finalizer", At: hold.Since, Title: hold.Problem(), Lines: []string{
			"The controller that added a finalizer removes it after cleaning up. If that controller is gone for good, run:", "| " + hold.Command(),
		}})
	}
	if e == nil && len(findings) > 0 {
		name := object.KindOf(obj).Singular + "/" + obj.GetName()
		e = &kind.Explanation{Object: name, State: name + " is being deleted", Now: dg.Cfg.Now()}
	}
	addProblems(e, findings...)
	return e
}

// finalizerProblems describes the deleted objects that finalizers have held for too long.
func (dg *Diagnoser) finalizerProblems() (problems []Problem) {
	more := 0
	for _, row := range dg.Cfg.Consensus.Store().List(state.AllKinds, "", object.IndexFinalizing) {
		switch hold := holdOf(row); {
		case hold == nil || dg.Cfg.Now().Sub(hold.Since) < stuckAfter:
		case len(problems) < maxHolds:
			problems = append(problems, objectProblem(row.Key, "finalizer", hold.String()))
		default:
			more++
		}
	}
	if more > 0 {
		problems = append(problems, clusterProblem("finalizers", "", fmt.Sprintf("deleted objects that also wait for finalizers: %d", more)))
	}
	return problems
}
