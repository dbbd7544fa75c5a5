package clusterbackups

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// rowList has rows that were read at one log index.
type rowList []*state.Row

func (rows rowList) Get(key state.Key) (*state.Row, bool) {
	for _, row := range rows {
		if row.Key == key {
			return row, true
		}
	}
	return nil, false
}

// triedProjects returns the Histories that have a trial, which may have ended.
func (rows rowList) triedProjects() (tried []*release.History, _ error) {
	for _, row := range rows {
		if row.Key != object.ProjectHistoryKey(row.Key.Namespace) {
			continue
		}
		h, err := object.Decode[release.History](row)
		if err != nil {
			return nil, err
		}
		if h.Trial != nil {
			tried = append(tried, h)
		}
	}
	return tried, nil
}

// hasStarted reports whether a trial has reached the start of its new version. t may be nil.
func hasStarted(t *release.Trial) bool {
	if t == nil {
		return false
	}
	if t.Phase == release.TrialRecovering {
		return t.Undone // otherwise it was aborted earlier
	}
	return slices.Contains([]release.TrialPhase{release.TrialStarting, release.TrialResetting, release.TrialRepeating, release.TrialUndoing}, t.Phase)
}

// AcceptedRows returns all rows of one log index, with the objects of each project on trial as they were
// before that trial.
func (s *Server) AcceptedRows(rows []*state.Row) ([]*state.Row, error) {
	tried, err := rowList(rows).triedProjects()
	if err != nil {
		return nil, err
	}

	for _, h := range tried {
		if !h.Trial.Active() || h.Trial.Repeated() || !hasStarted(h.Trial) {
			continue
		}
		accepted, err := s.beforeTrial(rows, h)
		if err != nil { // one project must not prevent the snapshot of the others
			s.Log.Warn("cannot read the objects from before a trial; saving the present ones", "namespace", h.Namespace, "err", err)
			continue
		}
		rows = accepted
	}
	return rows, nil
}

// beforeTrial replaces the objects of a project with those from before its trial. rows must include the
// project's Contents.
func (s *Server) beforeTrial(rows rowList, h *release.History) (out rowList, _ error) {
	accepted, err := history.ReadObjects(rows, s.Cfg.Sealer, h, h.Trial.Previous)
	if err != nil {
		return nil, err
	}

	replaced := map[state.Key]bool{}
	for _, obj := range accepted {
		row, err := s.sealedRow(obj)
		if err != nil {
			return nil, err
		}
		replaced[row.Key] = true
		out = append(out, row)
	}

	for _, row := range rows {
		if replaced[row.Key] {
			continue
		}
		if row.Key.Namespace != h.Namespace || !isOfTrial(row, replaced) {
			out = append(out, row)
		}
	}
	return inOrderOf(rows, out), nil
}

// isOfTrial reports whether a trial has added an object to its project. It is also true for the Revisions
// of the replaced Deployments, from which a restore could choose the version on trial.
func isOfTrial(row *state.Row, replaced map[state.Key]bool) bool {
	isRevision := row.Key.Kind == object.KindRevision
	if !isRevision && !slices.Contains(observe.ProjectKinds, row.Key.Kind) {
		return false
	}
	obj, err := object.DecodeAny(row)
	if err != nil {
		return false // the reader of the rows reports the error
	}

	namespace := row.Key.Namespace
	if isRevision {
		return replaced[state.Key{Kind: object.KindDeployment, Namespace: namespace, Name: kind.ControllerName(obj)}]
	}
	return manifest.Prunable(obj, func(labels map[string]string) bool { return release.InProject(namespace, labels) })
}

func (s *Server) sealedRow(obj object.Object) (_ *state.Row, err error) {
	if secret, ok := obj.(*corev1.Secret); ok {
		obj, err = object.SealSecret(secret, nil, s.Cfg.Sealer)
		if err != nil {
			return nil, err
		}
	}

	encoded, err := object.Encode(obj)
	if err != nil {
		return nil, err
	}
	return state.RowOf(encoded), nil
}

// inOrderOf sorts rows so that their kinds have the same order as in original.
func inOrderOf(original, rows rowList) rowList {
	position := map[string]int{}
	for i, row := range original {
		position[row.Key.Kind] = i
	}
	slices.SortFunc(rows, func(a, b *state.Row) int {
		return cmp.Or(cmp.Compare(position[a.Key.Kind], position[b.Key.Kind]), a.Key.Compare(b.Key))
	})
	return rows
}
