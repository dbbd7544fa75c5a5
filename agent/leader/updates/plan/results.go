package plan

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
)

const (
	// SubmitTimeout is how long after its start an update can still appear in the History.
	SubmitTimeout = time.Minute
	// maxRejected limits the Rejections of one tag. A tag rarely returns to an older image.
	maxRejected = 10
)

// conclude records the result of the current update once it has ended.
func (p *planner) conclude() {
	u := p.state.Current
	if u == nil {
		return
	}

	trial := p.History.Trial
	onTrial := trial != nil && trial.ID == u.ID
	r := p.History.Newest(func(r *release.Release) bool { return r.ID == u.ID })
	switch {
	case onTrial && trial.Active():
		return
	case onTrial:
		u.Tried = true
		u.Number = trial.Number
		u.Verdict = trial.Verdict
		u.Problem = trial.Problem
		u.Summary = trial.Summary()
	case r == nil && p.Now.Sub(u.Started).Abs() < SubmitTimeout:
		p.actions.wakeAt(u.Started.Add(SubmitTimeout))
		return
	case r == nil: // it was never submitted
		p.state.Current = nil
		return
	case unfinished(r), p.History.RunOf(r).Active():
		return
	default:
		u.Tried = r.Verdict != ""
		u.Number = r.Number
		u.Verdict = p.verdictOf(u, r)
		u.Problem = r.Problem
		u.Summary = r.Summary
	}

	if u.Verdict == release.VerdictFailed {
		for _, change := range u.Changes {
			p.reject(change.Reference, release.Rejection{Digest: change.To, Content: change.Content, Number: u.Number})
		}
	}
	u.Ended = p.Now
	p.state.Last = u
	p.state.Current = nil
}

// verdictOf judges an update by its release, which may have had no trial.
func (p *planner) verdictOf(u *release.Update, r *release.Release) release.Verdict {
	ownFaults := []release.Cause{release.CauseNotReady, release.CauseFailed, release.CauseRolledBack}
	switch {
	case r.Verdict != "":
		return r.Verdict
	case r.Outcome == release.Succeeded:
		return release.VerdictPassed
	case r.Problem == nil, !slices.Contains(ownFaults, r.Problem.Cause):
		return release.VerdictAborted
	case p.NodesChanged.After(u.Started), p.pullFailed(u, r):
		return release.VerdictAborted
	}
	return release.VerdictFailed
}

// pullFailed reports whether the nodes have only the earlier image of the service that has failed.
func (p *planner) pullFailed(u *release.Update, r *release.Release) bool {
	return slices.ContainsFunc(r.Images, func(image release.Image) bool {
		change := changeOf(u, podspec.FamiliarImage(image.Reference))
		return image.Service == r.Problem.Service && p.Pulled[change.From] && !p.Pulled[change.To]
	})
}

// changeOf returns an update's change of a reference, or the zero value. u may be nil.
func changeOf(u *release.Update, reference string) release.DigestChange {
	if u != nil {
		for _, change := range u.Changes {
			if change.Reference == reference {
				return change
			}
		}
	}
	return release.DigestChange{}
}

// review learns from the releases that have ended since the last call, including those of users.
func (p *planner) review() {
	h := p.History
	for i := range h.Releases {
		r := &h.Releases[i]
		if r.Number <= p.state.Reviewed {
			continue
		}
		p.state.Reviewed = r.Number

		switch {
		case endsTrials(r):
			p.state.Untriable = true
		case r.Verdict == release.VerdictFailed:
			p.rejectNew(r, h.Numbered(r.Number-1), false)
		case r.Origin == release.ByUndo:
			p.reviewUndo(r)
		case r.Outcome == release.Succeeded && r.Origin != release.Found:
			p.state.Untriable = false
			p.accept(r)
			p.dropSuperseded(r, h.Numbered(r.Number-1))
		}
	}

	for _, t := range p.tags {
		if rejection := rejectionOf(t.Tag); rejection != nil {
			rejection.Content = t.Available.Content
		}
	}
}

// endsTrials reports whether the next trial would pause the project in vain, as that of r has.
func endsTrials(r *release.Release) bool {
	return r.Verdict == release.VerdictInconclusive || r.Problem.Recurs()
}

// reviewUndo rejects the images that an undo has left behind, except those that a trial has undone.
func (p *planner) reviewUndo(undo *release.Release) {
	for i := range p.History.Releases {
		r := &p.History.Releases[i]
		wasOpened := r.Verdict == "" || r.Verdict == release.VerdictPassed
		leftToUser := wasOpened || r.Outcome == release.Failed // as after a second run
		if leftToUser && r.Number > undo.ReturnsTo && r.Number < undo.Number {
			p.rejectNew(r, undo, true)
		}
	}
}

// rejectNew rejects the images of r that base lacks. base may be nil.
func (p *planner) rejectNew(r, base *release.Release, undone bool) {
	if base == nil {
		return
	}

	for _, image := range r.Images {
		if image.Digest == "" || hasDigest(base, image.Digest) {
			continue
		}
		reference := podspec.FamiliarImage(image.Reference)
		rejection := release.Rejection{Digest: image.Digest, Number: r.Number, Undone: undone}
		if change := changeOf(p.state.Last, reference); change.To == image.Digest {
			rejection.Content = change.Content
		}
		p.reject(reference, rejection)
	}
}

func hasDigest(r *release.Release, digest string) bool {
	return slices.ContainsFunc(r.Images, func(image release.Image) bool { return image.Digest == digest })
}

func (p *planner) reject(reference string, r release.Rejection) {
	t := TagOf(p.state, reference)
	if t == nil || slices.ContainsFunc(t.Rejected, func(old release.Rejection) bool { return old.Digest == r.Digest }) {
		return
	}
	t.Rejected = append(t.Rejected, r)
	t.Rejected = t.Rejected[max(0, len(t.Rejected)-maxRejected):]
}

// accept forgets the rejections of the images that run since a release has succeeded.
func (p *planner) accept(r *release.Release) {
	for _, t := range p.tags {
		t.Rejected = slices.DeleteFunc(t.Rejected, func(old release.Rejection) bool {
			return old.Digest == t.Running && hasDigest(r, old.Digest)
		})
	}
}

// dropSuperseded forgets the candidates that were found before r pulled another image of their tag. The next
// check would do that too, but checks can be paused or fail. base may be nil.
func (p *planner) dropSuperseded(r, base *release.Release) {
	for _, t := range p.tags {
		pulled := base != nil && hasDigest(r, t.Running) && !hasDigest(base, t.Running)
		if pulled && !p.isCompared(t.Tag) {
			t.Available = nil
		}
	}
}

// rejectionOf returns the Rejection of a tag's candidate, or nil. The result points into t.
func rejectionOf(t *release.Tag) *release.Rejection {
	if t.Available == nil {
		return nil
	}

	for i := range t.Rejected {
		if r := &t.Rejected[i]; r.Digest == t.Available.Digest || r.Content == t.Available.Content {
			return r
		}
	}
	return nil
}
