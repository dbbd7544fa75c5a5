package clusterbackups

import (
	"context"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/cluster/migrate"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/agent/store/restores"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// RestoreObjects restores a snapshot, which is a backup without data that overwrites existing
// objects. clusterID identifies the cluster that saved it. Secrets must already be decrypted. It
// returns one result for each object that a restore uses, and can be repeated after a failure.
func (s *Server) RestoreObjects(ctx context.Context, clusterID string, list []object.Object, dryRun bool) ([]store.Result, error) {
	if err := migrate.Objects(list); err != nil {
		return nil, backend.BadRequest("%v; nothing was changed", err)
	}

	req := &skeinv1.RestoreClusterStart{Replace: true, ClusterId: clusterID}
	r := &restore{Server: s, req: req, objects: objects(list).withoutTerminating(), dryRun: dryRun}
	r.ownBackup = r.isOwnBackup()
	r.objects.clearStops()
	saved, err := r.objects.restorable()
	if err != nil {
		return nil, backend.BadRequest("%v; nothing was changed", err)
	}
	paused, err := r.pauseVolumeBackups(ctx)
	if err != nil {
		return nil, err
	}
	projects, err := r.pauseUpdates(ctx)
	if err != nil {
		return nil, err
	}

	results, err := r.writeSnapshot(ctx, saved)
	warnInNamespaces(results, projects, pausedUpdatesText)
	warnInNamespaces(results, paused, object.PausedBackupsText)
	return results, err
}

// warnInNamespaces adds a warning to the first result of each namespace.
func warnInNamespaces(results []store.Result, namespaces []string, text func(namespace string) string) {
	for _, namespace := range namespaces {
		i := slices.IndexFunc(results, func(result store.Result) bool {
			return result.Key.Namespace == namespace || result.Key == state.Key{Kind: object.KindNamespace, Name: namespace}
		})
		if i >= 0 {
			results[i].Warnings = append(results[i].Warnings, text(namespace))
		}
	}
}

func (r *restore) writeSnapshot(ctx context.Context, saved []*manifest.Saved) ([]store.Result, error) {
	if r.dryRun {
		return r.commit(ctx, saved)
	}
	if err := r.nameImages(ctx); err != nil {
		return nil, err
	}
	results, err := r.commit(ctx, saved)
	switch {
	case err == nil:
		return results, r.Store.Restores().RestoreOwners(ctx, saved)
	case len(results) > 0:
		return nil, fmt.Errorf("failed after restoring %d of %d objects: %w", len(results), len(saved), err)
	}
	return nil, err
}

// Includes reports whether a restore uses the objects of a kind.
func Includes(k *object.Kind) bool {
	return k.Manifest || k.Name == object.KindRevision || k.Name == object.KindImage
}

// withoutTerminating omits the namespaces and custom kinds that are being deleted, with their objects.
func (list objects) withoutTerminating() objects {
	terminating := map[state.Key]bool{}
	for _, obj := range list {
		if key := object.KeyOf(obj); key.Kind == object.KindNamespace || key.Kind == object.KindCustomResourceDefinition {
			terminating[key] = obj.GetDeletionTimestamp() != nil
		}
	}
	return slices.DeleteFunc(list, func(obj object.Object) bool {
		key := object.KeyOf(obj)
		return terminating[key] || terminating[state.Key{Kind: object.KindNamespace, Name: key.Namespace}] || terminating[definitionKey(key.Kind)]
	})
}

// restorable returns the objects that a restore writes, in order. Controllers recreate the others.
// Revisions only determine the template that their Deployment starts with.
func (list objects) restorable() ([]*manifest.Saved, error) {
	var out []*manifest.Saved
	revisions := revisions{}
	for _, obj := range list {
		encoded, err := object.EncodePlaintext(obj)
		if err != nil {
			return nil, err
		}
		row := state.RowOf(encoded)
		if rev, ok := obj.(*object.Revision); ok {
			revisions.add(rev, row)
		}
		saved, err := manifest.FromSnapshot(row)
		if err != nil {
			return nil, err
		}
		if saved != nil {
			out = append(out, saved)
		}
	}
	return order(out), revisions.chooseInitial(out)
}

// commit writes objects in batches, or only validates them in a dry run. If it fails, it also returns
// the results of the batches that succeeded.
func (r *restore) commit(ctx context.Context, saved []*manifest.Saved) (results []store.Result, _ error) {
	var prerequisites []manifest.Manifest
	for _, s := range saved {
		if restores.IsPrerequisite(s) {
			prerequisites = append(prerequisites, s.Manifest)
		}
	}
	by := r.Writer(ctx).From(store.FromRestore)
	if r.isCopy() {
		by = by.From(store.FromCommand)
	}
	for len(saved) > 0 {
		n := nextBatch(saved)
		done, err := r.Store.Restores().Restore(ctx, by, saved[:n], prerequisites, r.dryRun)
		if err != nil {
			return results, err
		}
		results = append(results, done...)
		saved = saved[n:]
	}
	return results, nil
}

// Limits on one transaction.
const (
	batchObjects = 100
	batchBytes   = 1 << 20 // a single larger object is still allowed
)

// nextBatch returns how many of the objects go into one transaction.
func nextBatch(objects []*manifest.Saved) int {
	size := 0
	for i, o := range objects {
		if o.Kind.Name == object.KindCustomResourceDefinition {
			return max(i, 1) // alone, because validating it is slow and its names must not conflict with another's
		}
		size += o.Size
		for _, d := range o.Dependents { // they get their owner reference in the same transaction
			size += d.Size
		}
		if i == batchObjects || i > 0 && size > batchBytes {
			return i
		}
	}
	return len(objects)
}
