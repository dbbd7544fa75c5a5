package releases

import (
	"cmp"
	"context"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// fileRetryTime is for how long a write of files that fails is repeated.
const fileRetryTime = 2 * time.Minute

// writeFile writes or returns the local files of a claim, and records the result. It does not lock the
// project meanwhile, but no other release can begin while a file is in flight.
func (r *runner) writeFile(ctx context.Context, run *release.Run, claim string) error {
	before := run.File(claim).State
	result, err := r.tryWriteFile(ctx, run, claim)
	if err != nil && r.mayRetry(ctx, err) {
		return err
	}
	r.failingSince = time.Time{}

	return r.histories.Update(ctx, r.key, func(h *history.Copy) error {
		if !r.owns(h) || h.Run.File(claim).State != before {
			return nil
		}

		recordFileResult(h.Run, h.Run.File(claim), result, err)
		return r.histories.CommitRun(ctx, h)
	})
}

func (r *runner) mayRetry(ctx context.Context, err error) bool {
	if r.failingSince.IsZero() {
		r.failingSince = time.Now()
	}

	mayPass := write.ProblemOf(err).Cause != release.CauseDenied && time.Since(r.failingSince) < fileRetryTime
	return mayPass || write.IsTransient(ctx, err)
}

func (r *runner) tryWriteFile(ctx context.Context, run *release.Run, claim string) (result release.FileResult, _ error) {
	returning := run.File(claim).State == release.FileReturning
	user, to, err := r.desiredFiles(ctx, run, claim, returning)
	if err != nil {
		return result, err
	}
	if err := user.Can(write.FilesPermission(r.key.Namespace, claim)); err != nil {
		return result, err
	}

	backward := returning || run.IsUndo()
	w, err := r.writer.FileWrite(r.key.Namespace, to, backward)
	if err != nil {
		return result, err
	}

	limited, cancel := context.WithTimeout(ctx, write.FileCallTimeout)
	defer cancel()
	result, err = r.cfg.Files().Write(limited, w)
	if err != nil {
		return result, err
	}

	if result.Conflict != "" {
		return result, nil // the edit stays pending for the next apply
	}
	return result, r.writer.RecordFiles(ctx, write.ClusterActor(user.Name), r.key.Namespace, to)
}

// desiredFiles returns the version of the local files that a claim is to get, and who writes it.
func (r *runner) desiredFiles(ctx context.Context, run *release.Run, claim string, returning bool) (write.Actor, *skeinv1.LocalFiles, error) {
	h, err := r.histories.Read(r.key)
	if err != nil {
		return write.Actor{}, nil, err
	}
	h.Run = run

	if returning {
		earlier, err := r.writer.SavedSource(h, cmp.Or(run.File(claim).Previous, run.Previous))
		if err != nil {
			return write.Actor{}, nil, err
		}

		// Without an index, the claim was empty. An edit of one that only has a checksum is never written.
		return write.ClusterActor(write.UndoManager(h)), cmp.Or(earlier.Files(claim), &skeinv1.LocalFiles{Claim: claim}), nil
	}

	user, err := r.writer.ActAs(ctx, run.Submitter, write.UndoManager(h))
	if err != nil {
		return write.Actor{}, nil, err
	}

	src, err := r.sourceOf(ctx, h, user)
	if err != nil {
		return write.Actor{}, nil, err
	}
	return user, src.Files(claim), nil
}

func recordFileResult(run *release.Run, f *release.File, result release.FileResult, err error) {
	returning := f.State == release.FileReturning
	conflict := result.Conflict + " has also changed in the volume"

	switch {
	case err != nil:
		problem := write.ProblemOf(err)
		problem.Message = "cannot write " + f.Path + ": " + problem.Message
		f.State = release.FileFailed
		if returning || run.IsUndo() {
			run.Warn(problem.Message)
		} else {
			refuseSteps(run, problem)
		}
	case result.Conflict != "" && returning:
		f.State = release.FileKept
		run.Warn(plan.Clip(f.Path + " was not rolled back: " + conflict))
	case result.Conflict != "" && run.IsUndo():
		f.State = release.FileConflict
		run.Warn(plan.Clip(f.Path + " was not returned: " + conflict))
	case result.Conflict != "":
		f.State = release.FileConflict
		run.Warn(plan.Clip(f.Path + " has changed, but was not copied into volume " + f.Claim + ": " + conflict))
	case returning:
		f.State = release.FileReturned
	default:
		f.State = release.FileWritten
		f.Count = result.Written
	}
}

// retainFiles deletes the versions of files that no release needs, once after a run has ended.
func (r *runner) retainFiles(ctx context.Context) {
	if r.retained || r.cfg.Files == nil {
		return
	}
	r.retained = true

	r.runners.Go(func() {
		limited, cancel := context.WithTimeout(ctx, write.FileCallTimeout)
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
			if files := write.FilesOf(obj); files != nil {
				indexes[files.GetClaim()] = append(indexes[files.GetClaim()], files.GetIndex())
			}
		}
	}

	claims, err := c.live.ProjectObjects(key.Namespace, []string{object.KindPersistentVolumeClaim})
	add(claims)
	if err != nil || len(indexes) == 0 {
		return nil, err
	}

	h, err := c.histories.Read(key)
	if err != nil {
		return nil, err
	}
	for i := range h.Releases {
		if h.Releases[i].ContentSize == 0 {
			continue
		}

		objects, err := c.histories.ReadContent(h, h.Releases[i].Number)
		if err != nil {
			return nil, err
		}
		add(objects)
	}
	return indexes, nil
}
