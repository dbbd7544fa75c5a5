package releases

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/fileindex"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Files stores the versions of local files outside the Raft log, and writes them into claims. Its
// methods may call other nodes.
type Files interface {
	// Missing returns the paths for which a write needs a version that no reachable node has.
	Missing(ctx context.Context, w release.FileWrite) ([]string, error)
	// Write saves the versions that it replaces, and then changes the files in place. It needs no
	// running Pod, and completes an earlier call that was interrupted. The files are durable when it
	// returns.
	Write(ctx context.Context, w release.FileWrite) (release.FileResult, error)
	// Retain deletes the versions in a namespace that none of the indexes lists, except recent
	// uploads, and restores the second copy of the others. The map is keyed by claim.
	Retain(ctx context.Context, namespace string, indexes map[string][]release.FileIndex) error
}

const (
	// fileCallTimeout limits one call of Files.
	fileCallTimeout = 5 * time.Minute
	// fileRetryTime is for how long a write of files that fails is repeated.
	fileRetryTime = 2 * time.Minute
)

// WriteFiles is the permission to change the local files in a claim.
func WriteFiles(namespace, claim string) authz.Attributes {
	return authz.Action("update", "", "persistentvolumeclaims/data").In(namespace, claim)
}

// filesOf returns the version of the local files that a claim records, or nil. claim may be nil.
func filesOf(claim object.Object) *skeinv1.LocalFiles {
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

// fileWrite returns the write that leads from the files in a claim to a version.
func (c *Controller) fileWrite(namespace string, to *skeinv1.LocalFiles, backward bool) (release.FileWrite, error) {
	claim, err := c.newObserver(namespace).get(claimKey(namespace, to.GetClaim()))
	w := release.FileWrite{Namespace: namespace, Claim: to.GetClaim(), From: filesOf(claim).GetIndex(), To: to.GetIndex(), Delete: backward}
	return w, err
}

// missingFiles returns the paths of a version that cannot be written.
func (c *Controller) missingFiles(ctx context.Context, namespace string, to *skeinv1.LocalFiles) ([]string, error) {
	if c.cfg.Files == nil || !c.runsReleases() {
		return []string{"."}, nil
	}

	w, err := c.fileWrite(namespace, to, false)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, fileCallTimeout)
	defer cancel()
	return c.cfg.Files().Missing(ctx, w)
}

// checkUploads refuses a release unless the cluster has all of its local files.
func (c *Controller) checkUploads(ctx context.Context, namespace string, list []*skeinv1.LocalFiles) error {
	for _, files := range list {
		if err := fileindex.Validate(files.GetIndex()); err != nil {
			return refuse("", "the local files of persistentvolumeclaim/%s are invalid: %v", files.GetClaim(), err)
		}
		if files.GetRecordOnly() {
			continue
		}

		missing, err := c.missingFiles(ctx, namespace, files)
		if err != nil {
			return err
		}
		if len(missing) > 0 {
			return refuse("run the command again", "the upload for persistentvolumeclaim/%s lacks %s", files.GetClaim(), missing[0])
		}
	}
	return nil
}

// recordFiles makes a claim record a version of its local files.
func (c *Controller) recordFiles(ctx context.Context, user Actor, namespace string, files *skeinv1.LocalFiles) error {
	index := release.FileIndex{}
	maps.Copy(index, files.GetIndex())
	text, err := json.Marshal(index)
	if err != nil {
		return fmt.Errorf("encode the file index: %w", err)
	}

	values := map[string]string{release.AnnotationChecksum: files.GetChecksum(), release.AnnotationFileIndex: string(text)}
	return c.annotate(ctx, user, claimKey(namespace, files.GetClaim()), values)
}

// writeFile writes or returns the local files of a claim, and records the result. It does not lock the
// project meanwhile, but no other release can begin while a file is in flight.
func (r *runner) writeFile(ctx context.Context, run *release.Run, claim string) error {
	before := run.File(claim).State
	result, err := r.tryWriteFile(ctx, run, claim)
	if err != nil && r.mayRetry(ctx, err) {
		return err
	}
	r.failingSince = time.Time{}

	return r.update(ctx, r.key, func(h *history) error {
		if !r.owns(h) || h.Run.File(claim).State != before {
			return nil
		}

		recordFileResult(h.Run, h.Run.File(claim), result, err)
		return r.commitRun(ctx, h)
	})
}

func (r *runner) mayRetry(ctx context.Context, err error) bool {
	if r.failingSince.IsZero() {
		r.failingSince = time.Now()
	}

	mayPass := problemOf(err).Cause != release.CauseDenied && time.Since(r.failingSince) < fileRetryTime
	return mayPass || isTransient(ctx, err)
}

func (r *runner) tryWriteFile(ctx context.Context, run *release.Run, claim string) (result release.FileResult, _ error) {
	returning := run.File(claim).State == release.FileReturning
	user, to, err := r.desiredFiles(ctx, run, claim, returning)
	if err != nil {
		return result, err
	}
	if err := user.Can(WriteFiles(r.key.Namespace, claim)); err != nil {
		return result, err
	}

	backward := returning || run.IsUndo()
	w, err := r.fileWrite(r.key.Namespace, to, backward)
	if err != nil {
		return result, err
	}

	limited, cancel := context.WithTimeout(ctx, fileCallTimeout)
	defer cancel()
	result, err = r.cfg.Files().Write(limited, w)
	if err != nil {
		return result, err
	}

	if result.Conflict != "" {
		return result, nil // the edit stays pending for the next apply
	}
	return result, r.recordFiles(ctx, clusterActor(user.Name), r.key.Namespace, to)
}

// desiredFiles returns the version of the local files that a claim is to get, and who writes it.
func (r *runner) desiredFiles(ctx context.Context, run *release.Run, claim string, returning bool) (Actor, *skeinv1.LocalFiles, error) {
	h, err := r.read(r.key)
	if err != nil {
		return Actor{}, nil, err
	}
	h.Run = run

	if returning {
		earlier, err := r.savedSource(h, cmp.Or(run.File(claim).Previous, run.Previous))
		if err != nil {
			return Actor{}, nil, err
		}

		// Without an index, the claim was empty. An edit of one that only has a checksum is never written.
		return clusterActor(undoManager(h)), cmp.Or(earlier.files(claim), &skeinv1.LocalFiles{Claim: claim}), nil
	}

	user, err := r.actAs(ctx, run.Submitter, undoManager(h))
	if err != nil {
		return Actor{}, nil, err
	}

	src, err := r.sourceOf(ctx, h, user)
	if err != nil {
		return Actor{}, nil, err
	}
	return user, src.files(claim), nil
}

func recordFileResult(run *release.Run, f *release.File, result release.FileResult, err error) {
	returning := f.State == release.FileReturning
	conflict := result.Conflict + " has also changed in the volume"

	switch {
	case err != nil:
		problem := problemOf(err)
		problem.Message = "cannot write " + f.Path + ": " + problem.Message
		f.State = release.FileFailed
		if returning || run.IsUndo() {
			run.Warn(problem.Message)
		} else {
			refuseSteps(run, problem)
		}
	case result.Conflict != "" && returning:
		f.State = release.FileKept
		run.Warn(clip(f.Path + " was not rolled back: " + conflict))
	case result.Conflict != "" && run.IsUndo():
		f.State = release.FileConflict
		run.Warn(clip(f.Path + " was not returned: " + conflict))
	case result.Conflict != "":
		f.State = release.FileConflict
		run.Warn(clip(f.Path + " has changed, but was not copied into volume " + f.Claim + ": " + conflict))
	case returning:
		f.State = release.FileReturned
	default:
		f.State = release.FileWritten
		f.Count = result.Written
	}
}

// retainFiles deletes the versions of files that no release needs, once after a run has ended.
func (r *runner) retainFiles(ctx context.Context) {
	if r.retained || r.cfg.Files == nil || !r.runsReleases() {
		return
	}
	r.retained = true

	r.runners.Go(func() {
		limited, cancel := context.WithTimeout(ctx, fileCallTimeout)
		defer cancel()

		indexes, err := r.fileIndexes(r.key)
		if err == nil && len(indexes) > 0 {
			err = r.cfg.Files().Retain(limited, r.key.Namespace, indexes)
		}
		if err != nil && ctx.Err() == nil {
			r.term.Log.Warn("failed to prune the versions of local files", "namespace", r.key.Namespace, "err", err)
		}
	})
}

// fileIndexes returns the versions of local files that a project's claims and releases have, by claim.
func (c *Controller) fileIndexes(key state.Key) (map[string][]release.FileIndex, error) {
	indexes := map[string][]release.FileIndex{}
	add := func(objects plan.Objects) {
		for _, obj := range objects {
			if files := filesOf(obj); files != nil {
				indexes[files.GetClaim()] = append(indexes[files.GetClaim()], files.GetIndex())
			}
		}
	}

	claims, err := c.projectObjects(key.Namespace, []string{object.KindPersistentVolumeClaim})
	add(claims)
	if err != nil || len(indexes) == 0 {
		return nil, err
	}

	h, err := c.read(key)
	if err != nil {
		return nil, err
	}
	for i := range h.Releases {
		if h.Releases[i].ContentSize == 0 {
			continue
		}

		objects, err := c.readContent(h, h.Releases[i].Number)
		if err != nil {
			return nil, err
		}
		add(objects)
	}
	return indexes, nil
}
