package write

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/fileindex"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Files stores the versions of local files outside the Raft log, and writes them into claims. Its
// methods may call other nodes.
type Files interface {
	// Missing returns the paths for which a write needs a version that no reachable node has.
	Missing(ctx context.Context, w release.FileWrite) ([]string, error)
	// Verify reads the stored versions that a write needs, and deletes the damaged ones.
	Verify(ctx context.Context, w release.FileWrite) error
	// Write saves the versions that it replaces, and then changes the files in place. It needs no
	// running Pod, and completes an earlier call that was interrupted. The files are durable when it
	// returns.
	Write(ctx context.Context, w release.FileWrite) (release.FileResult, error)
	// Retain deletes the versions in a namespace that none of the indexes lists, except recent
	// uploads, and restores the second copy of the others. The map is keyed by claim.
	Retain(ctx context.Context, namespace string, indexes map[string][]release.FileIndex) error
}

// FileCallTimeout limits one call of Files.
const FileCallTimeout = 5 * time.Minute

// FilesPermission is the permission to change the local files in a claim.
func FilesPermission(namespace, claim string) authz.Attributes {
	return authz.Action("update", "", "persistentvolumeclaims/data").In(namespace, claim)
}

// FilesOf returns the version of the local files that a claim records, or nil. claim may be nil.
func FilesOf(claim object.Object) *skeinv1.LocalFiles {
	if claim == nil {
		return nil
	}

	annotations := claim.GetAnnotations()
	files := &skeinv1.LocalFiles{Claim: claim.GetName(), Checksum: annotations[release.AnnotationChecksum]}
	if json.Unmarshal([]byte(annotations[release.AnnotationFileIndex]), &files.Index) != nil {
		return nil
	}
	return files
}

// FileWrite returns the write that leads from the files in a claim to a version.
func (c *Client) FileWrite(namespace string, to *skeinv1.LocalFiles, backward bool) (release.FileWrite, error) {
	claim, err := c.live.NewObserver(namespace).Get(observe.ClaimKey(namespace, to.GetClaim()))
	w := release.FileWrite{Namespace: namespace, Claim: to.GetClaim(), From: FilesOf(claim).GetIndex(), To: to.GetIndex(), Delete: backward}
	return w, err
}

// missingFiles returns the paths of a version that cannot be written.
func (c *Client) missingFiles(ctx context.Context, namespace string, to *skeinv1.LocalFiles) ([]string, error) {
	if c.cfg.Files == nil {
		return []string{"."}, nil
	}

	w, err := c.FileWrite(namespace, to, false)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, FileCallTimeout)
	defer cancel()
	return c.cfg.Files().Missing(ctx, w)
}

// verifyFiles makes missingFiles account for damaged versions. A write that found the damage could
// neither continue nor return.
func (c *Client) verifyFiles(ctx context.Context, namespace string, to *skeinv1.LocalFiles) error {
	if c.cfg.Files == nil {
		return nil
	}

	w, err := c.FileWrite(namespace, to, false)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, FileCallTimeout)
	defer cancel()
	return c.cfg.Files().Verify(ctx, w)
}

// CheckUploads refuses a release unless the cluster has all of its local files.
func (c *Client) CheckUploads(ctx context.Context, namespace string, list []*skeinv1.LocalFiles) error {
	for _, files := range list {
		if err := fileindex.Validate(files.GetIndex()); err != nil {
			return history.Refuse("", "the local files of persistentvolumeclaim/%s are invalid: %v", files.GetClaim(), err)
		}
		if files.GetRecordOnly() {
			continue
		}

		missing, err := c.missingFiles(ctx, namespace, files)
		if err != nil {
			return err
		}
		if len(missing) > 0 {
			return history.Refuse("run the command again", "the upload for persistentvolumeclaim/%s lacks %s", files.GetClaim(), missing[0])
		}
	}
	return nil
}

// RecordFiles makes a claim record a version of its local files.
func (c *Client) RecordFiles(ctx context.Context, user Actor, namespace string, files *skeinv1.LocalFiles) error {
	index := release.FileIndex{}
	maps.Copy(index, files.GetIndex())
	text, err := json.Marshal(index)
	if err != nil {
		return fmt.Errorf("encode the file index: %w", err)
	}

	values := map[string]string{release.AnnotationChecksum: files.GetChecksum(), release.AnnotationFileIndex: string(text)}
	return c.annotate(ctx, user, observe.ClaimKey(namespace, files.GetClaim()), values)
}

// FilesToReturn returns the local files that differ from an undo's target and do not return with their
// claim's data. It returns a warning instead for those whose earlier version is not available.
func (c *Client) FilesToReturn(ctx context.Context, namespace string, u *release.Undo, saved, live plan.Objects) (files []release.File, warnings []string, _ error) {
	for _, claim := range saved {
		if !FilesDiffer(claim, live) || u.Reverts(claim.GetName()) {
			continue
		}

		file := plan.FileOf(claim)
		imported := live.Find(plan.RefOf(claim)).GetAnnotations()[fileindex.AnnotationImported]
		if imported != claim.GetAnnotations()[fileindex.AnnotationImported] {
			warnings = append(warnings, file.Path+" keeps its files, because they were imported after that release")
			continue
		}

		if err := c.verifyFiles(ctx, namespace, FilesOf(claim)); err != nil {
			return nil, nil, err
		}
		missing, err := c.missingFiles(ctx, namespace, FilesOf(claim))
		if err != nil {
			return nil, nil, err
		}
		if len(missing) > 0 {
			warnings = append(warnings, file.Path+" keeps its newer version, because the cluster does not have the earlier one; apply that from your files")
			continue
		}
		files = append(files, file)
	}
	return files, warnings, nil
}

// FilesDiffer reports whether a saved object is a claim that has received other local files since.
func FilesDiffer(saved object.Object, live plan.Objects) bool {
	then := FilesOf(saved)
	if then == nil {
		return false
	}

	now := FilesOf(live.Find(plan.RefOf(saved)))
	return now != nil && !maps.Equal(then.GetIndex(), now.GetIndex())
}
