package trial

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

type results = map[Task]Result

// inPhase returns a project that tries release 2, and an observation without any trouble.
func inPhase(phase release.TrialPhase) (*release.History, Observed) {
	data := &release.Data{Claims: []storage.ReleaseClaim{{Claim: "db", State: storage.ClaimSaved}}}
	h := &release.History{
		Releases: []release.Release{{Number: 1, Data: data}, {Number: 2}},
		Run:      &release.Run{ID: "t", Number: 2},
		Trial: &release.Trial{
			ID: "t", Previous: 1, Number: 2, Phase: phase, Term: "a", Claims: []string{"db"}, Settle: time.Minute, Deadline: time.Minute,
		},
	}
	if h.Trial.In(release.TrialUndoing, release.TrialRecovering) {
		h.Trial.Verdict = release.VerdictFailed
		h.Trial.Problem = &release.Problem{Message: "web crashed"}
	}
	return h, Observed{Now: time.Unix(1000, 0), Term: "a", HasSnapshot: true, NewID: "new"}
}

// describe lists what a decision changes or requests.
func describe(before, h *release.History, a Actions) string {
	var parts []string
	add := func(present bool, words ...any) {
		if present {
			parts = append(parts, fmt.Sprint(words...))
		}
	}

	old, t := before.Trial, h.Trial
	add(t.Verdict != old.Verdict, t.Verdict)
	add(t.Number == 0 && len(h.Releases) == 1, "remove release")
	add(t.Phase != old.Phase, "to ", t.Phase)
	add(t.Overlaid != old.Overlaid, "overlaid ", t.Overlaid)
	add(t.Resuming != old.Resuming, "resuming ", t.Resuming)
	add(t.Term == "", "still interrupted")
	add(t.Problem.Recurs(), "recurs")
	add(t.Problem != nil && t.Problem.NoSnapshot, "ask")
	add(h.Run.Active() && !before.Run.Active(), "run again")
	add(t.Stuck != old.Stuck && t.Stuck != "", "stuck")
	add(len(t.Up) > len(old.Up), "up ", t.Up)
	add(len(t.Warnings) > 0, "warn")
	add(h.Pending() != nil && before.Pending() == nil, "snapshot")
	add(h.Undo != nil && before.Undo == nil, "undo")
	add(h.Undo != nil && h.Undo.Discard, "discard")
	add(!t.Active(), "open")
	add(a.Capture != 0, "capture ", a.Capture)
	add(a.Restart, "restart")
	add(a.Task != "", "do ", a.Task)
	add(a.Settle != 0, "for ", a.Settle)
	add(a.Delay != 0, "wait ", a.Repeat)
	return strings.Join(parts, ", ")
}

func judged(verdict release.Verdict) Result {
	return Result{Judgment: judge.Result{Verdict: verdict, Service: "web", Reason: "web crashed"}}
}

func TestNext(t *testing.T) {
	type given = func(*release.History, *Observed)
	var (
		busy    = Result{Running: "db"}
		blocked = Result{Blocked: []string{"mail:25"}}
		full    = Result{Obstacle: &release.Problem{Cause: release.CauseNoRoom}}
		problem = Result{Problem: "no"}
		passed  = judged(release.VerdictPassed)
		failed  = judged(release.VerdictFailed)

		late         = func(_ *release.History, o *Observed) { o.Elapsed = time.Hour }
		newTerm      = func(_ *release.History, o *Observed) { o.Term = "b" }
		nodeFailed   = func(_ *release.History, o *Observed) { o.Disturbance = "n1 failed" }
		diskFills    = func(_ *release.History, o *Observed) { o.FillingDisk = "n1 is full" }
		noSnapshot   = func(_ *release.History, o *Observed) { o.HasSnapshot = false }
		recovered    = func(_ *release.History, o *Observed) { o.Generation++ }
		takenDown    = func(_ *release.History, o *Observed) { o.TakenDown = true }
		revertHangs  = func(_ *release.History, o *Observed) { o.RevertProblem = "n1 is down" }
		runEnded     = func(h *release.History, o *Observed) { h.Run.Ended = o.Now }
		writeRefused = func(h *release.History, _ *Observed) { h.Run.Halt = &release.Problem{} }
		jobFailed    = func(h *release.History, _ *Observed) { h.Run.Halt = &release.Problem{Service: "migrate"} }
		saving       = func(h *release.History, _ *Observed) { h.Releases[0].Data.Claims[0].State = storage.ClaimPending }
		notSaved     = func(h *release.History, _ *Observed) { h.Releases[0].Data.Claims[0].State = storage.ClaimFailed }
		undoing      = func(h *release.History, _ *Observed) { h.Undo = &release.Undo{} }
		undoFailed   = func(h *release.History, o *Observed) { h.LastUndo = &release.Undo{Ended: o.Now, Problem: "no"} }
		stuck        = func(h *release.History, _ *Observed) { h.Trial.Stuck = "no" }
		rehearses    = func(h *release.History, _ *Observed) { h.Trial.Rehearses = true }
		unisolated   = func(h *release.History, _ *Observed) { h.Trial.Unisolated = true }
		hostPath     = func(h *release.History, _ *Observed) { h.Trial.Overlay = &release.Overlay{HostPaths: []string{"/srv"}} }
		overlaid     = func(h *release.History, _ *Observed) { h.Trial.Overlaid = true }
		unused       = func(h *release.History, _ *Observed) { h.Releases[0].Data.Claims[0].State = storage.ClaimEmpty }
		resuming     = func(h *release.History, _ *Observed) { h.Trial.Resuming = true }
		resumedOften = func(h *release.History, _ *Observed) { h.Trial.Resumed = quietResumptions }
		scaledDown   = func(_ *release.History, o *Observed) { o.HasStopped = true }
		blamed       = func(h *release.History, _ *Observed) { h.Trial.Verdict = release.VerdictFailed }
		writingFile  = func(h *release.History, _ *Observed) {
			h.Run.Files = []release.File{{Claim: "conf", State: release.FileWriting}}
		}
		aborted = func(h *release.History, _ *Observed) { h.Trial.Verdict = release.VerdictAborted }

		directories = func(state storage.ClaimState) given {
			return func(h *release.History, _ *Observed) {
				h.Trial.Directories = []string{"/srv"}
				h.Releases[0].Data.Directories = &release.DirectoryData{Names: h.Trial.Directories, State: state, Background: true}
			}
		}
		withDirectory     = func(h *release.History, _ *Observed) { h.Trial.Directories = []string{"/srv"} }
		savingDirectory   = directories(storage.ClaimPending)
		savedDirectory    = directories(storage.ClaimSaved)
		directoryNotSaved = directories(storage.ClaimFailed)
	)
	const (
		abortOpen    = "aborted, remove release, open"
		abortStopped = "aborted, remove release, to recovering, restart"
		abortFull    = "aborted, to undoing, recurs, capture 2"
		abortStarted = "aborted, to undoing, capture 2"
	)
	dbIsUp := Result{Seen: judge.Observation{Services: []judge.Service{{Name: "db", Begun: true}, {Name: "web"}}}}

	for phase, rows := range map[release.TrialPhase][]struct {
		results results
		given   []given
		want    string
	}{
		release.TrialPreparing: {
			{nil, nil, "do pull"},
			{nil, []given{newTerm}, "do pull"},
			{nil, []given{writeRefused}, abortOpen},
			{results{Pull: problem}, nil, abortOpen},
			{results{Pull: {}}, []given{hostPath}, "do check overlay"},
			{results{Pull: {}, CheckOverlay: problem}, []given{hostPath}, abortOpen},
			{results{Pull: {}}, nil, "do examine"},
			{results{Pull: {}, Examine: problem}, nil, "wait [examine]"},
			{results{Pull: {}, Examine: problem}, []given{late}, abortOpen},
			{results{Pull: {At: time.Hour}, Examine: problem}, []given{late}, "wait [examine]"},
			{results{Pull: {}, Examine: {}}, nil, "to holding"},
			{results{Pull: {}}, []given{withDirectory}, "do " + string(ReadDirectories)},
			{results{Pull: {}, ReadDirectories: problem}, []given{withDirectory}, "aborted, remove release, ask, open"},
			{results{Pull: {}, ReadDirectories: {At: time.Hour}, Examine: problem}, []given{withDirectory, late}, "wait [examine]"},
		},
		release.TrialHolding: {
			{nil, nil, "do confirm"},
			{nil, []given{newTerm}, abortOpen},
			{results{Confirm: problem}, nil, abortOpen},
			{results{Confirm: {}}, nil, "do drain"},
			{results{Confirm: {}, Drain: problem}, nil, "to stopping"},
		},
		release.TrialStopping: {
			{nil, nil, "do stop in order"},
			{nil, []given{nodeFailed}, abortStopped},
			{results{StopInOrder: {Running: "db"}}, nil, "wait [stop in order]"},
			{results{StopInOrder: {Running: "db"}}, []given{late}, abortStopped},
			{results{StopInOrder: {}}, nil, "to closing"},
			{results{StopInOrder: {}}, []given{hostPath}, "to closing, overlaid true"},
		},
		release.TrialClosing: {
			{nil, nil, "do confirm"},
			{results{Confirm: problem}, nil, abortStopped},
			{results{Confirm: {}}, nil, "do clear users"},
			{results{Confirm: {}, ClearUsers: problem}, nil, abortStopped},
			{results{Confirm: {}, ClearUsers: {}}, nil, "to saving, snapshot, capture 1"},
		},
		release.TrialSaving: {
			{nil, []given{saving}, "wait []"},
			{nil, []given{notSaved}, abortStopped},
			{nil, []given{noSnapshot}, abortStopped},
			{nil, []given{notSaved, overlaid}, "aborted, remove release, to recovering, overlaid false, restart"},
			{nil, nil, "to starting"},
			{nil, []given{savingDirectory}, "to starting"},
			{nil, []given{directoryNotSaved}, abortStopped},
			{nil, []given{rehearses, unused}, "to starting, overlaid true"},
		},
		release.TrialStarting: {
			{nil, nil, "do judge, for 1m0s"},
			{nil, []given{newTerm}, abortStarted},
			{nil, []given{diskFills}, abortFull},
			{nil, []given{newTerm, writingFile}, "aborted, to undoing, warn, capture 2"},
			{nil, []given{diskFills, noSnapshot}, "do judge, for 1m0s"},
			{results{Judge: {Warnings: []string{"/srv started empty"}}}, nil, "warn, wait [judge]"},
			{results{Judge: dbIsUp}, nil, "up [db], wait [judge]"},
			{results{Judge: passed}, nil, "wait [judge]"},
			{results{Judge: passed}, []given{late}, abortStarted},
			{results{Judge: passed}, []given{runEnded}, "passed, open"},
			{results{Judge: passed}, []given{runEnded, nodeFailed}, abortStarted},
			{results{Judge: passed}, []given{runEnded, noSnapshot}, "passed, warn, open"},
			{results{Judge: passed, ReadLog: {}}, []given{runEnded, jobFailed}, "failed, to undoing, capture 2"},
			{results{Judge: failed}, nil, "do read log"},
			{results{Judge: failed, ReadLog: {}}, nil, "failed, to undoing, capture 2"},
			{results{Judge: failed}, []given{overlaid}, "do watch overlay"},
			{results{Judge: failed, WatchOverlay: full}, []given{overlaid}, abortFull},
			{results{Judge: passed}, []given{runEnded, rehearses}, "do find blocked"},
			{results{Judge: passed}, []given{runEnded, rehearses, unisolated}, "passed, open"},
			{results{Judge: passed, FindBlocked: {}}, []given{runEnded, rehearses}, "passed, open"},
			{results{Judge: passed, FindBlocked: {}}, []given{runEnded, rehearses, hostPath}, "to resetting, run again"},
			{results{Judge: passed, FindBlocked: {}}, []given{runEnded, rehearses, hostPath, noSnapshot}, abortStarted},
			{results{Judge: passed, FindBlocked: blocked}, []given{runEnded, rehearses}, "to resetting, run again"},
			{results{Judge: passed, FindBlocked: problem}, []given{runEnded, rehearses}, "to resetting, run again"},
			{results{Judge: passed, FindBlocked: blocked}, []given{runEnded, rehearses, noSnapshot}, "passed, warn, open"},
		},
		release.TrialResetting: {
			{nil, []given{overlaid}, "do end rehearsal"},
			{nil, []given{newTerm}, abortStarted},
			{results{EndRehearsal: busy}, []given{overlaid}, "wait [end rehearsal]"},
			{results{EndRehearsal: busy}, []given{late}, abortStarted},
			{results{EndRehearsal: {}}, []given{overlaid}, "overlaid false, do revert"},
			{results{EndRehearsal: {}, Revert: problem}, nil, "wait [end rehearsal revert]"},
			{results{EndRehearsal: {}, Revert: problem}, []given{late}, abortStarted},
			{results{EndRehearsal: {}, Revert: {}}, nil, "do reset"},
			{results{EndRehearsal: {}, Revert: {}, Reset: {}}, nil, "to repeating"},
			{results{EndRehearsal: {}, Revert: {}, Reset: {}}, []given{savedDirectory}, "to repeating"},
			{results{EndRehearsal: {}, Revert: {}, Reset: {}}, []given{savingDirectory}, "wait [end rehearsal revert reset]"},
			{results{EndRehearsal: {}, Revert: {}, Reset: {}}, []given{savingDirectory, late}, abortStarted},
			{results{EndRehearsal: {}, Revert: {}, Reset: {}}, []given{directoryNotSaved}, abortStarted},
		},
		release.TrialRepeating: {
			{nil, nil, "do judge"},
			{nil, []given{newTerm, nodeFailed, diskFills}, "do judge"},
			{results{Judge: passed}, nil, "wait [judge]"},
			{results{Judge: passed}, []given{late}, "aborted, stuck, wait [judge]"},
			{results{Judge: passed}, []given{runEnded, newTerm}, "passed, open"},
			{results{Judge: failed}, nil, "do read log"},
			{results{Judge: failed, ReadLog: {}}, nil, "failed, stuck, wait [judge]"},
			{results{Judge: {}}, []given{runEnded, jobFailed, nodeFailed}, "resuming true, run again"},
			{results{Judge: failed}, []given{newTerm}, "resuming true"},
			{results{Judge: failed, ReadLog: {}}, []given{newTerm, resumedOften}, "aborted, resuming true, stuck, wait [judge]"},
			{results{Judge: failed}, []given{newTerm, stuck, blamed}, "wait [judge]"},
			{results{Judge: failed}, []given{newTerm, stuck, aborted}, "resuming true"},
			{results{Judge: failed, ReadLog: {}}, []given{stuck, aborted}, "failed, stuck, wait [judge]"},
			{results{Judge: failed, ReadLog: {}}, []given{newTerm, recovered}, "failed, stuck, wait [judge]"},
			{results{ResetFailed: busy}, []given{resuming}, "wait [reset failed]"},
			{results{ResetFailed: {}}, []given{resuming}, "resuming false"},
			{results{ResetFailed: {HasJob: true}}, []given{resuming}, "resuming false, still interrupted"},
			{nil, []given{stuck}, "do judge, for 1m0s"},
			{nil, []given{stuck, undoing}, "wait []"},
			{nil, []given{stuck, takenDown}, "open"},
			{results{Judge: passed}, []given{stuck, runEnded}, "passed, open"},
			{results{Judge: passed}, []given{stuck, runEnded, scaledDown}, "wait [judge]"},
		},
		release.TrialUndoing: {
			{results{EndRehearsal: busy}, []given{overlaid}, "wait [end rehearsal]"},
			{results{EndRehearsal: {}}, []given{overlaid}, "overlaid false"},
			{nil, nil, "do stop all"},
			{nil, []given{newTerm}, "do stop all"},
			{nil, []given{nodeFailed}, "aborted"},
			{results{StopAll: {}}, nil, "do plan revert"},
			{results{StopAll: {}}, []given{noSnapshot}, "stuck, wait [stop all]"},
			{results{StopAll: {}}, []given{recovered}, "stuck, wait [stop all]"},
			{results{StopAll: {}}, []given{undoFailed}, "wait [stop all]"},
			{results{StopAll: {}}, []given{stuck, takenDown}, "open"},
			{results{StopAll: {}, PlanRevert: {}}, nil, "undo"},
			{results{StopAll: {}, PlanRevert: {Discard: true}}, nil, "undo, discard"},
			{results{StopAll: {}, PlanRevert: problem}, nil, "wait [stop all plan revert]"},
			{results{StopAll: {}, PlanRevert: problem}, []given{late}, "stuck, wait [stop all plan revert]"},
			{nil, []given{undoing}, "wait []"},
			{nil, []given{undoing, revertHangs}, "wait []"},
			{nil, []given{undoing, late}, "stuck, wait []"},
		},
		release.TrialRecovering: {
			{nil, nil, "do judge"},
			{results{Judge: {}}, nil, "wait [judge]"},
			{results{Judge: {}}, []given{writeRefused}, "warn, open"},
			{results{Judge: passed}, nil, "wait [judge]"},
			{results{Judge: {Judgment: passed.Judgment, Passes: maxRunPolls + 1}}, nil, "open"},
			{results{Judge: passed}, []given{runEnded}, "open"},
			{results{Judge: failed}, nil, "inconclusive, open"},
			{results{Judge: failed}, []given{aborted}, "warn, open"},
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

func TestJoin(t *testing.T) {
	for id, want := range map[string]string{"t": "", "recovery": "to recovering", "a user's apply": "open"} {
		before, seen := inPhase(release.TrialUndoing)
		before.Trial.Recovery = "recovery"
		h := plan.Clone(before)

		Join(h, &release.Run{ID: id}, seen.Now)
		if got := describe(before, h, Actions{}); got != want {
			t.Errorf("run %q: got %q, want %q", id, got, want)
		}
	}
}
