package undo

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

type results = map[Task]Result

// inPhase returns a project that returns from release 2 to release 1, with the volume "pv".
func inPhase(phase release.UndoPhase) (*release.History, Observed) {
	h := &release.History{
		Releases: []release.Release{{Number: 1}, {Number: 2}},
		Undo:     &release.Undo{ID: "u", From: 2, To: 1, Phase: phase, Claims: []storage.ReleaseClaim{{Claim: "db", Volume: "pv"}}},
	}
	h.Name = release.ProjectHistory
	return h, Observed{Now: time.Unix(1000, 0), Mirrors: map[string]*storage.MirrorState{"pv": {}}}
}

// describe names the main effect of a decision.
func describe(before, h *release.History, a Actions) string {
	switch {
	case a.Task != "":
		return "do " + string(a.Task)
	case h.LastUndo != nil && h.Undo != nil:
		return "resume " + h.Undo.ID
	case h.LastUndo != nil && h.LastUndo.Problem != "":
		return "fail"
	case h.LastUndo != nil:
		return "succeed"
	case h.Undo.Stuck():
		return "stuck"
	case h.Undo.Phase != before.Undo.Phase:
		return fmt.Sprintf("to %s, release %d", h.Undo.Phase, h.Head().Number)
	case a.Delay > 0:
		return "wait"
	}
	return "continue"
}

func TestNext(t *testing.T) {
	type given = func(*release.History, *Observed)
	var (
		refused = Result{Refusal: errors.New("no")}
		stopped = results{StopPods: {}}

		late      = func(_ *release.History, o *Observed) { o.Elapsed = time.Hour }
		retryDue  = func(_ *release.History, o *Observed) { o.SinceRefusal = retryInterval }
		recovered = func(_ *release.History, o *Observed) { o.Generation++ }
		deleted   = func(_ *release.History, o *Observed) { o.Mirrors = nil }
		reverting = func(_ *release.History, o *Observed) { o.Mirrors["pv"].Revert = &storage.Revert{Request: "undo-u"} }
		reverted  = func(_ *release.History, o *Observed) {
			o.Mirrors["pv"].LastRevert = &storage.RevertResult{Request: "undo-u"}
		}
		inVain     = func(_ *release.History, o *Observed) { o.Mirrors["pv"].LastRevert.Problem = "no room" }
		replaces   = func(h *release.History, _ *Observed) { h.Undo.Replaced = &release.Undo{ID: "first"} }
		stuck      = func(h *release.History, _ *Observed) { h.Undo.Problem = "no" }
		codeOnly   = func(h *release.History, _ *Observed) { h.Undo.Claims = nil }
		deployment = func(h *release.History, _ *Observed) { h.Name = release.DeploymentHistory("web") }
		hasRun     = func(h *release.History, _ *Observed) { h.Run = &release.Run{ID: "u"} }

		directories = func(current, last *directory.Revert) given {
			return func(h *release.History, o *Observed) {
				h.Undo.Directories = &release.UndoDirectories{Snapshot: "s", Names: []string{"/srv"}}
				o.Directories = &directory.State{Revert: current, LastRevert: last}
			}
		}
		withDirectory     = directories(nil, nil)
		savingDirectory   = directories(&directory.Revert{Request: "undo-u", Phase: directory.RevertSaving}, nil)
		savedDirectory    = directories(&directory.Revert{Request: "undo-u", Phase: directory.RevertWaiting}, nil)
		directoryNotSaved = directories(nil, &directory.Revert{Request: "undo-u", Problem: "no room"})
		writingDirectory  = directories(&directory.Revert{Request: "undo-u", Phase: directory.RevertWriting}, nil)
		directoryIsStuck  = directories(&directory.Revert{Request: "undo-u", Phase: directory.RevertWriting, Problem: "no"}, nil)
		revertedDirectory = directories(nil, &directory.Revert{Request: "undo-u"})
	)

	for phase, rows := range map[release.UndoPhase][]struct {
		results results
		given   []given
		want    string
	}{
		release.UndoStopping: {
			{nil, nil, "do stop pods"},
			{nil, []given{recovered}, "fail"},
			{results{StopPods: {Running: "db"}}, nil, "do revert"},
			{stopped, []given{reverting}, "to reverting, release 2"},
			{stopped, []given{reverted}, "to reverting, release 2"},
			{results{StopPods: {}, Revert: {}}, nil, "to reverting, release 2"},
			{results{StopPods: {}, Revert: refused}, nil, "wait"},
			{results{StopPods: {}, Revert: refused}, []given{late}, "fail"},
			{results{StopPods: {}, Revert: refused}, []given{late, replaces}, "resume first"},
			{stopped, []given{withDirectory}, "do save directories"},
			{results{StopPods: {}, SaveDirectories: refused}, []given{withDirectory}, "fail"},
			{stopped, []given{savingDirectory}, "wait"},
			{stopped, []given{directoryNotSaved}, "fail"},
			{stopped, []given{savedDirectory}, "do revert"},
			{stopped, []given{savedDirectory, codeOnly}, "to restoring, release 3"},
		},
		release.UndoReverting: {
			{nil, nil, "do stop pods"},
			{stopped, []given{reverting, late}, "wait"},
			{stopped, []given{reverted}, "to restoring, release 3"},
			{stopped, []given{reverted, inVain}, "fail"},
			{stopped, []given{deleted}, "fail"},
		},
		release.UndoRestoring: {
			{nil, nil, "do stop pods"},
			{nil, []given{codeOnly}, "do add run"},
			{nil, []given{stuck}, "stuck"},
			{stopped, []given{stuck, retryDue}, "do write objects"},
			{results{StopPods: {Running: "db"}}, nil, "wait"},
			{results{StopPods: {}, WriteObjects: {Incomplete: true}}, nil, "wait"},
			{results{StopPods: refused}, nil, "stuck"},
			{results{StopPods: {}, WriteObjects: refused}, nil, "stuck"},
			{results{StopPods: {}, WriteObjects: {}}, []given{stuck, retryDue}, "to starting, release 2"},
			{results{StopPods: {}, WriteObjects: {}}, []given{deployment}, "succeed"},
			{results{StopPods: {Running: "db"}}, []given{savedDirectory}, "wait"},
			{stopped, []given{savedDirectory}, "do revert directories"},
			{stopped, []given{writingDirectory}, "wait"},
			{stopped, []given{directoryIsStuck}, "stuck"},
			{stopped, []given{revertedDirectory}, "continue"},
		},
		release.UndoStarting: {
			{nil, nil, "do add run"},
			{results{AddRun: refused}, nil, "stuck"},
			{results{AddRun: {}}, []given{stuck, hasRun}, "continue"},
		},
	} {
		for i, row := range rows {
			h, seen := inPhase(phase)
			before, _ := inPhase(phase)
			seen.Results = row.results
			for _, change := range row.given {
				change(h, &seen)
				change(before, &seen)
			}

			next, actions := Next(h, seen)
			if got := describe(before, next, actions); got != row.want {
				t.Errorf("%s, row %d: got %q, want %q", phase, i+1, got, row.want)
			}
			if diff := cmp.Diff(before, h); diff != "" {
				t.Errorf("%s, row %d: Next has changed its argument:\n%s", phase, i+1, diff)
			}
		}
	}
}
