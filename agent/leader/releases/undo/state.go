package undo

import (
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

func enter(u *release.Undo, phase release.UndoPhase) {
	u.Phase = phase
	u.Waiting = ""
	u.Problem = ""
}

// CommitToTarget records that an undo has passed the point at which it could leave everything as it
// was. setAside is the data of the release that it replaces, or nil.
func CommitToTarget(h *release.History, setAside *release.Data, now time.Time) {
	u := h.Undo
	enter(u, release.UndoRestoring)
	u.Replaced = nil
	if !h.IsProject() {
		h.Releases = append(h.Releases, release.Release{Number: u.From, At: now, Outcome: release.Replaced, Revision: u.Revision, Data: setAside})
		return
	}

	next := release.Release{
		ID: u.ID, Origin: release.ByUndo, At: now, Outcome: release.InProgress, User: u.User, ReturnsTo: u.To, WithData: u.WithData(),
	}
	if target := h.Numbered(u.To); target != nil {
		next.Commit = target.Commit
	}
	if setAside != nil {
		h.Head().Data = setAside
	}
	h.Add(next)
}

// End removes the intent, which releases all Pods. problem is empty after success.
func End(h *release.History, problem string, now time.Time) {
	u := h.Undo
	u.Problem = problem
	u.Ended = now
	h.LastUndo = u
	h.Undo = nil

	if head := h.Head(); problem != "" && head != nil && head.ID == u.ID {
		head.Outcome = release.Failed
		head.Ended = u.Ended
	}
}

// EndStuck ends the undo in progress, which the caller has found to be stuck. It returns that
// undo as it was, or nil if there is none.
func EndStuck(h *release.History, now time.Time) *release.Undo {
	if h.Undo == nil {
		return nil
	}
	stuck := *h.Undo
	End(h, stuck.Step(), now)
	return &stuck
}

// FollowRun updates the undo that a run carries out, if any. It reports whether that has ended.
func FollowRun(h *release.History, now time.Time) (ended bool) {
	u := h.Undo
	run := h.Run
	if u == nil || u.ID != run.ID {
		return false
	}

	u.Waiting = run.Activity()
	u.Warning = strings.Join(run.Warnings, "; ")
	for _, s := range run.Select((*release.Step).Written) {
		isScheduled := s.Workload.Kind == object.KindCronJob // it starts when the undo ends
		if s.Service != "" && !isScheduled && !slices.Contains(u.Started, s.Service) {
			u.Started = append(u.Started, s.Service)
		}
	}

	switch {
	case run.Halt != nil:
		End(h, run.Halt.Message, now)
		plan.RecordRun(h)
	case run.Written() && len(run.Cleanup) == 0:
		End(h, "", now)
	}
	return h.Undo == nil
}

// resume reverses EndStuck.
func resume(h *release.History, stuck *release.Undo) {
	h.Undo = stuck
	if head := h.Head(); head != nil && head.ID == stuck.ID {
		head.Outcome = release.InProgress
		head.Ended = time.Time{}
		head.Fingerprint = "" // the undo may write more objects
	}
}
