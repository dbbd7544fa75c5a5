package snapshots

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A release takes its snapshot when it begins, but a database may keep serving for minutes while its new
// image is pulled. The snapshot that its Deployment takes between the stop and the start also has those
// writes. It replaces the release's snapshot, for all volumes or for none.

// replaceableCut returns the History of the project whose snapshot that of a Deployment's revision r may
// replace, and the Data to replace. It returns nil once the release may have written anything.
func (c *Controller) replaceableCut(h *history.Copy, r *release.Release) (*history.Copy, *release.Data, error) {
	if h.IsProject() || !r.Data.AfterStop {
		return nil, nil, nil
	}

	project, err := c.histories.Read(object.ProjectHistoryKey(h.Namespace))
	if err != nil {
		return nil, nil, err
	}

	head := project.Head()
	if head == nil || head.Origin != release.ByApply || project.Trial.Active() || project.Undo != nil || project.Pending() != nil {
		return nil, nil, nil
	}

	open := head.Outcome == release.InProgress || head.Outcome == release.RollingOut
	previous := project.Numbered(head.Number - 1)
	replacedBefore := h.Newest(func(other *release.Release) bool { return other != r && !other.At.Before(head.At) })
	if !open || previous == nil || len(previous.Data.In(storage.ClaimSaved)) == 0 || replacedBefore != nil {
		return nil, nil, nil
	}
	if previous.Data.Directories != nil { // they would be from another instant
		return nil, nil, nil
	}

	written, err := c.mayHaveWritten(project)
	if written || err != nil {
		return nil, nil, err
	}
	return project, previous.Data, nil
}

// mayHaveWritten reports whether a project's newest release has started a Pod or written a file.
func (c *Controller) mayHaveWritten(project *history.Copy) (bool, error) {
	if c.live.HasPodSince(project.Namespace, project.Head().At) {
		return true, nil
	}

	run := project.RunOf(project.Head())
	if run == nil {
		return true, nil // nothing records what it has written
	}

	wroteFile := slices.ContainsFunc(run.Files, func(f release.File) bool { return f.State != release.FilePending })
	return wroteFile || run.Failure() != nil, nil // the Pods of a failed service may be gone
}

// extendToProject adds the project's other claims to a Deployment's request for a snapshot, before that
// has begun. It reports whether it has changed r.
func (c *Controller) extendToProject(h *history.Copy, r *release.Release) (bool, error) {
	begun := c.timers.Measures(h.Key(), r.Data.Request)
	alone := len(c.term.Store.List(release.KindHistory, h.Namespace, release.IndexSnapshot)) == 1
	if begun || !alone {
		return false, nil
	}

	_, first, err := c.replaceableCut(h, r)
	if err != nil {
		return false, err
	}

	extended := false
	for _, claim := range first.In(storage.ClaimSaved) {
		if r.Data.Claim(claim.Claim) == nil {
			r.Data.Claims = append(r.Data.Claims, storage.ReleaseClaim{Claim: claim.Claim, State: storage.ClaimPending})
			r.Data.ForProject = append(r.Data.ForProject, claim.Claim)
			extended = true
		}
	}

	if extended {
		r.Data.Request += "-project" // an earlier leader may have begun the smaller request
	}
	return extended, nil
}

// shareWithProject lets a project's release use the finished snapshot of a Deployment's revision r. It
// returns the changed History of the project, or nil if the first snapshot must stay.
func (c *Controller) shareWithProject(h *history.Copy, r *release.Release) (*history.Copy, error) {
	later := &release.Data{Claims: r.Data.In(storage.ClaimSaved)}
	r.Data.Claims = slices.DeleteFunc(r.Data.Claims, func(claim storage.ReleaseClaim) bool { return slices.Contains(r.Data.ForProject, claim.Claim) })
	r.Data.ForProject = nil

	project, first, err := c.replaceableCut(h, r)
	if project == nil {
		return nil, err
	}

	for _, claim := range first.In(storage.ClaimSaved) {
		replacement := later.Claim(claim.Claim)
		if replacement == nil {
			return nil, nil
		}
		*first.Claim(claim.Claim) = *replacement
	}
	return project, nil
}
