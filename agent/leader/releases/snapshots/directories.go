package snapshots

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
)

// Directories takes and deletes the snapshots of host paths and directory volumes.
type Directories interface {
	Take(ctx context.Context, req directories.Request) (*directory.Snapshot, error)
	Retain(ctx context.Context, namespace string, reasons map[string]storage.KeepReason) error
}

const (
	// unattendedTimeout replaces snapshotTimeout for the directories of an automatic update.
	unattendedTimeout = time.Hour
	// maxAttempts limits the attempts of a job. Each may run hooks and freeze the project.
	maxAttempts = 4
	// lastPause is the limit of the last attempt's freeze, for a project that writes too quickly for the default.
	lastPause  = 15 * time.Second
	attemptGap = time.Second
)

// A job takes the snapshot of a release's directories in the background. While the project runs, it also
// takes that of the mirrored volumes, at the same instant.
type job struct {
	request string // as in release.Data
	id      string // unique, because a former leader may have begun the same request
	cancel  context.CancelFunc

	done     chan struct{} // closed when the following fields are set
	snapshot *directory.Snapshot
	claims   []storage.ReleaseClaim // nil unless they were part of the job
	err      error
}

// attemptRequest identifies the snapshot of the mirrored volumes in one attempt.
func (j *job) attemptRequest(attempt int) string { return fmt.Sprint("release-", j.id, "-", attempt) }

// CancelObsolete ends the job of a History that no longer waits for it.
func (c *Controller) CancelObsolete(h *history.Copy) {
	r := h.PendingDirectories()
	if j := c.jobs[h.Key()]; j != nil && (r == nil || r.Data.Request != j.request) {
		j.cancel()
		delete(c.jobs, h.Key())
	}
}

// Wait returns once all jobs have ended. The context of Take must be done.
func (c *Controller) Wait() { c.running.Wait() }

// takeDirectories starts the job for a release, or records its result. It reports whether it has done the
// latter, which makes h stale.
func (c *Controller) takeDirectories(ctx context.Context, h *history.Copy, r *release.Release) (recorded bool, _ error) {
	j := c.jobs[h.Key()]
	if j == nil {
		j = c.startJob(ctx, h, r)
		c.jobs[h.Key()] = j
	}

	isAwaited := r.Data.AfterStop || h.Run.Active() && h.Run.Halt == nil
	if !isAwaited {
		j.cancel()
	}
	select {
	case <-j.done:
	default:
		return false, nil
	}

	var warnings []string
	result := r.Data.Directories
	if j.err != nil {
		result.State = storage.ClaimFailed
		result.Problem = store.Cause(j.err)
	} else {
		result.State = storage.ClaimSaved
		result.Snapshot = j.snapshot.ID
		warnings = warnUnsaved(h, j.snapshot, result.Reported)
	}
	if j.claims != nil {
		r.Data.Claims = j.claims
	}

	var err error
	if len(r.Data.In(storage.ClaimPending)) > 0 {
		err = c.histories.Commit(ctx, h)
	} else {
		err = c.recordSnapshots(ctx, h, r)
	}
	if err != nil {
		return true, err
	}

	delete(c.jobs, h.Key())
	for _, warning := range warnings {
		c.histories.Event(h, corev1.EventTypeWarning, "SnapshotSkipped", warning)
	}
	return true, nil
}

// warnUnsaved adds the directories that a snapshot lacks to the result of its release, unless the plan has
// reported them. It returns the new warnings.
func warnUnsaved(h *history.Copy, snapshot *directory.Snapshot, reported []string) (warnings []string) {
	for _, m := range snapshot.Members {
		if m.Problem != "" && !m.Quiet && !slices.Contains(reported, m.Name) {
			warnings = append(warnings, plan.Clip(m.Label+" got no snapshot, so an undo of this release cannot return it: "+m.Problem))
		}
	}

	switch {
	case h.Trial.Active():
		h.Trial.Warnings = append(h.Trial.Warnings, warnings...)
	case h.Run.Active():
		h.Run.Warnings = append(h.Run.Warnings, warnings...)
	}
	return warnings
}

// directoryTimeout returns how long a release waits for the snapshot of its directories.
func directoryTimeout(h *history.Copy, data *release.Data) time.Duration {
	switch {
	case data.Directories.Background: // the trial limits its wait
		return unattendedTimeout
	case data.AfterStop:
		return snapshotTimeout
	case h.Run.Active() && !h.Run.NeedsSnapshot:
		return stoppedSnapshotTimeout
	case h.Head().Origin == release.ByUpdate:
		return unattendedTimeout
	}
	return snapshotTimeout
}

func (c *Controller) startJob(ctx context.Context, h *history.Copy, r *release.Release) *job {
	data := r.Data
	req := directories.Request{
		Namespace: h.Namespace, Directories: data.Directories.Names, Name: snapshotName(h, r),
		Reason: storage.SnapshotBeforeRelease, Request: data.Request, Stopped: data.AfterStop,
	}
	req.Verify = h.Head().Origin == release.ByUpdate && !data.AfterStop // a trial has done so while the project served
	var claims []string
	if !data.AfterStop {
		for _, claim := range data.In(storage.ClaimPending) {
			claims = append(claims, claim.Claim)
		}
	}

	timeout := directoryTimeout(h, data)
	ctx, cancel := context.WithCancelCause(ctx)
	j := &job{request: data.Request, id: c.term.UID(), done: make(chan struct{}), cancel: func() { cancel(errors.New("the release was halted")) }}
	key := h.Key()
	c.running.Go(func() {
		defer c.wake(key)
		defer close(j.done)
		defer cancel(nil)

		ctx, stop := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("it was not taken within %v", timeout))
		defer stop()
		c.runJob(ctx, j, req, claims)
	})
	return j
}

func (c *Controller) runJob(ctx context.Context, j *job, req directories.Request, claims []string) {
	for attempt := range maxAttempts {
		request := storage.ReleaseSnapshotRequest{Namespace: req.Namespace, Claims: claims, Name: req.Name, Request: j.attemptRequest(attempt), Partner: true}
		mirrors := &partner{volumes: c.volumes, request: request}
		if c.hasMirroredData(req.Namespace, claims) {
			req.Partner = mirrors
		}
		if attempt == maxAttempts-1 {
			req.MaxPause = lastPause
		}

		j.snapshot, j.err = c.directories.Take(ctx, req)
		if j.err == nil && req.Partner != nil {
			j.claims = mirrors.claims
		}
		if j.err == nil {
			return
		}

		select {
		case <-ctx.Done():
			if attempt == 0 || errors.Is(j.err, ctx.Err()) {
				j.err = context.Cause(ctx)
			}
			return
		case <-time.After(attemptGap << attempt):
		}
	}
}

func (c *Controller) hasMirroredData(namespace string, claims []string) bool {
	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()
	return slices.ContainsFunc(claims, func(claim string) bool { return c.term.Cache.HasMirroredData(namespace, claim) })
}
