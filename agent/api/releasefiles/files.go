package releasefiles

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/volume/fileversions"
	"github.com/skein-dev/skein/internal/project/fileindex"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Missing returns the paths for which a write needs a version that no reachable node has.
func (s *Server) Missing(ctx context.Context, w release.FileWrite) ([]string, error) {
	if err := errors.Join(fileindex.Validate(w.From), fileindex.Validate(w.To)); err != nil {
		return nil, backend.BadRequest("persistentvolumeclaim %q: %v", w.Claim, err)
	}
	changed, _ := fileindex.Changes(w.From, w.To)
	if len(changed) == 0 {
		return nil, nil
	}

	namespace, err := s.namespaceUID(w.Namespace)
	if err != nil {
		return nil, err
	}
	inv, err := s.takeInventory(ctx, namespace, "")
	if err != nil {
		return nil, err
	}
	missing := missingPaths(inv, w, changed)
	if len(missing) == 0 {
		return nil, nil
	}

	// A file that is already in the volume needs no version, and neither does a write with a conflict.
	if checked, err := s.check(ctx, w); err == nil {
		return missingPaths(inv, w, checked.GetPaths()), nil
	}
	return missing, ctx.Err()
}

// Verify reads the stored versions that a write needs, which makes their nodes delete the damaged ones.
func (s *Server) Verify(ctx context.Context, w release.FileWrite) error {
	changed, _ := fileindex.Changes(w.From, w.To)
	ids := versionIDs(w.Claim, w.To, changed)
	if len(ids) == 0 {
		return nil
	}

	namespace, err := s.namespaceUID(w.Namespace)
	if err != nil {
		return err
	}
	inv, err := s.takeInventory(ctx, namespace, "")
	if err != nil {
		return err
	}

	for _, name := range inv.nodes {
		stored := slices.DeleteFunc(slices.Clone(ids), func(id string) bool {
			_, ok := inv.stored[name][id]
			return !ok
		})
		if len(stored) == 0 || s.node(name).exportTo(ctx, namespace, stored, io.Discard) == nil {
			continue
		}

		// An export ends at the first damaged version.
		for _, id := range stored {
			if err := s.node(name).exportTo(ctx, namespace, []string{id}, io.Discard); err != nil && ctx.Err() == nil {
				s.Log.Warn("cannot read a version of a local file", "node", name, "namespace", w.Namespace, "claim", w.Claim, "err", err)
			}
		}
	}
	return ctx.Err()
}

// check returns the files that a write would change, or its conflict.
func (s *Server) check(ctx context.Context, w release.FileWrite) (*skeinv1.EditVolumeResponse, error) {
	t, err := s.locate(w.Namespace, w.Claim)
	if err != nil {
		return nil, err
	}
	t.ownership.New = false // a check creates no volume

	return s.edit(ctx, t, w, skeinv1.EditStep_EDIT_STEP_CHECK)
}

func missingPaths(inv *inventory, w release.FileWrite, paths []string) (missing []string) {
	for _, path := range paths {
		sum := w.To[path]
		if sum != "" && len(inv.holders(fileversions.ID(w.Claim, path, sum))) == 0 {
			missing = append(missing, path)
		}
	}
	return missing
}

// Write saves the versions that it replaces, and then changes the files in place. It completes an
// earlier call that was interrupted.
func (s *Server) Write(ctx context.Context, w release.FileWrite) (release.FileResult, error) {
	t, err := s.locate(w.Namespace, w.Claim)
	if err != nil {
		return release.FileResult{}, err
	}

	saved, err := s.edit(ctx, t, w, skeinv1.EditStep_EDIT_STEP_SAVE)
	if err != nil || saved.GetConflict() != "" {
		return release.FileResult{Conflict: saved.GetConflict()}, err
	}
	if err := s.distribute(ctx, t, w, saved.GetPaths()); err != nil {
		return release.FileResult{}, err
	}

	if err := s.confirm(ctx, t, w); err != nil {
		return release.FileResult{}, err
	}
	written, err := s.edit(ctx, t, w, skeinv1.EditStep_EDIT_STEP_WRITE)
	if err != nil {
		return release.FileResult{}, err
	}

	// A move or a failover during the write may have left the files behind.
	if err := s.confirm(ctx, t, w); err != nil {
		return release.FileResult{}, err
	}
	return release.FileResult{Written: len(written.GetPaths()), Conflict: written.GetConflict()}, nil
}

// distribute copies the new versions of files to the volume's node, and both versions to a second one.
func (s *Server) distribute(ctx context.Context, t target, w release.FileWrite, paths []string) error {
	inv, err := s.takeInventory(ctx, t.namespace, t.node)
	if err != nil {
		return err
	}
	if missing := missingPaths(inv, w, paths); len(missing) > 0 {
		return failure("no reachable node has the required version of %s", missing[0])
	}

	desired := versionIDs(w.Claim, w.To, paths)
	if err := inv.copyTo(ctx, t.node, desired); err != nil {
		return err
	}
	inv.tryReplicate(ctx, slices.Concat(desired, versionIDs(w.Claim, w.From, paths)))
	return nil
}

// versionIDs returns the versions of those paths that an index lists.
func versionIDs(claim string, index release.FileIndex, paths []string) (ids []string) {
	for _, path := range paths {
		if sum := index[path]; sum != "" {
			ids = append(ids, fileversions.ID(claim, path, sum))
		}
	}
	return ids
}

// Retain deletes the versions in a namespace that none of the indexes lists, except recent ones, and
// restores the second copy of the others. The map is keyed by claim.
func (s *Server) Retain(ctx context.Context, namespace string, indexes map[string][]release.FileIndex) error {
	uid, err := s.namespaceUID(namespace)
	if err != nil {
		return err
	}

	listed := map[string]bool{}
	for claim, history := range indexes {
		for _, index := range history {
			for path, sum := range index {
				listed[fileversions.ID(claim, path, sum)] = true
			}
		}
	}

	inv, err := s.takeInventory(ctx, uid, "")
	if err != nil {
		return err
	}

	var errs []error
	before := s.Cfg.Now().Add(-fileversions.Grace).UnixMilli()
	for _, name := range inv.nodes {
		req := &skeinv1.DeleteFileVersionsRequest{NamespaceUid: uid, BeforeUnixMs: before}
		for id := range inv.stored[name] {
			if !listed[id] {
				req.Ids = append(req.Ids, id)
			}
		}
		if len(req.GetIds()) > 0 {
			errs = append(errs, s.node(name).delete(ctx, req))
		}
	}

	errs = append(errs, inv.replicate(ctx, slices.Sorted(maps.Keys(listed))))
	return errors.Join(errs...)
}
