package gc

import (
	"context"

	corev1 "k8s.io/api/core/v1"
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

	onForeignOwner func(row *state.Row, ownerUID string) // row's owner is in another namespace
}

// Follow queues work for the collector's controller until ctx is canceled.
func (g *Collector) Follow(ctx context.Context) error {
	rows := &graph{store: g.Store, onForeignOwner: g.reportForeignOwner}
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

// reportForeignOwner records an Event, because the collector treats an owner in another namespace as
// deleted. As in Kubernetes, the Event does not name that namespace.
func (g *Collector) reportForeignOwner(row *state.Row, ownerUID string) {
	obj, err := object.DecodeAny(row)
	if err != nil || row.Key.Namespace == "" || obj.GetDeletionTimestamp() != nil || hasOwnCollector(obj) {
		return // checkOwners does not act on these objects
	}
	about := controller.AboutObject(obj)
	if custom, ok := obj.(*object.Custom); ok {
		about.Kind = custom.Kind
		about.ApiVersion = custom.APIVersion
	}
	for _, ref := range obj.GetOwnerReferences() {
		if string(ref.UID) == ownerUID && len(g.objects.OwnerKeys(&ref, row.Key.Namespace)) > 0 {
			g.Events.Eventf(about, corev1.EventTypeWarning, "OwnerRefInvalidNamespace",
				"the owner %s %q does not exist in namespace %s, so it counts as deleted; an object without other owners is deleted too",
				ref.Kind, ref.Name, row.Key.Namespace)
		}
	}
}

// apply records a batch of changes and calls suspect for each object that needs a check.
func (g *graph) apply(batch state.Batch, suspect func(state.Key)) {
	if batch.Reset || g.byKey == nil {
		g.byKey = map[state.Key]*state.Row{}
		g.byUID = map[string]*state.Row{}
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
			g.byKey[key] = row
			g.byUID[row.UID] = row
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
			foreign := owner != nil && owner.Key.Namespace != "" && owner.Key.Namespace != row.Key.Namespace
			if foreign {
				g.onForeignOwner(row, uid)
			}
			if owner == nil || object.Finalizing(owner) || foreign {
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
