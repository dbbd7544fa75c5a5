package gc

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// A graph finds the objects that a change may have turned into garbage. It reads only keys and
// index strings, so it covers every kind and decodes only deleted objects.
type graph struct {
	store *state.Store
	byKey map[state.Key]*state.Row
	byUID map[string]*state.Row
}

// Follow queues work for the collector's controller until ctx is canceled.
func (g *Collector) Follow(ctx context.Context) error {
	rows := &graph{store: g.Store}
	for batch, err := range state.Whole(g.Store.Follow(ctx, 0, "", []state.Selector{{Kind: state.AllKinds}})) {
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		rows.apply(batch, g.suspects.Add)
		g.suspectNameConflicts(batch)
		if g.suspects.Len() > 0 || g.inTerminatingNamespace(batch) {
			g.queue.Add(controller.Everything)
		}
	}
	return nil
}

// apply records a batch of changes and calls suspect for each object that needs a check.
func (g *graph) apply(batch state.Batch, suspect func(state.Key)) {
	if batch.Reset || g.byKey == nil {
		g.byKey, g.byUID = map[state.Key]*state.Row{}, map[string]*state.Row{}
	}
	dependents := func(owner *state.Row) {
		for _, row := range object.Dependents(g.store, owner) {
			suspect(row.Key)
		}
	}
	seen := map[string]bool{}
	replace := func(key state.Key, row *state.Row) {
		if old := g.byKey[key]; old != nil {
			delete(g.byKey, key)
			delete(g.byUID, old.UID)
			if row == nil || row.UID != old.UID {
				dependents(old)
			}
			g.waitingOwners(old, seen, suspect)
			if object.IsCustom(key.Kind) && (row == nil || object.Finalizing(row) && !object.Finalizing(old)) {
				if definition := g.byKey[definitionKey(key.Kind)]; definition != nil && object.Finalizing(definition) {
					suspect(definition.Key)
				}
			}
		}
		if row != nil {
			g.byKey[key], g.byUID[row.UID] = row, row
		}
	}
	for _, key := range batch.Deletes {
		replace(key, nil)
	}
	for _, row := range batch.Puts {
		if inForeground(row) && !inForeground(g.byUID[row.UID]) { // once, not for every status update
			dependents(row)
		}
		replace(row.Key, row)
	}
	for _, row := range batch.Puts {
		if object.Finalizing(row) {
			suspect(row.Key)
		}
		for _, uid := range object.OwnerUIDs(row) {
			owner := g.byUID[uid]
			if owner == nil || object.Finalizing(owner) || owner.Key.Namespace != "" && owner.Key.Namespace != row.Key.Namespace {
				suspect(row.Key)
			}
		}
	}
}

// inForeground reports whether a row, which may be nil, is being deleted in the foreground.
func inForeground(row *state.Row) bool {
	if row == nil || !object.Finalizing(row) {
		return false
	}
	meta, err := object.Meta(row)
	return err == nil && deletedWith(meta, metav1.FinalizerDeleteDependents)
}

// waitingOwners calls suspect for the deleted owners that may be waiting for row, directly or
// through other deleted owners. It skips the UIDs in seen, and adds to them.
func (g *graph) waitingOwners(row *state.Row, seen map[string]bool, suspect func(state.Key)) {
	for _, uid := range object.OwnerUIDs(row) {
		if owner := g.byUID[uid]; owner != nil && !seen[uid] && object.Finalizing(owner) {
			seen[uid] = true
			suspect(owner.Key)
			g.waitingOwners(owner, seen, suspect)
		}
	}
}
