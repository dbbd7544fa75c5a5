package release

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// IndexTrial is the index string of the Histories whose Trial is active.
const IndexTrial = "trial"

// Defaults of a Trial.
const (
	DefaultSettle   = 15 * time.Second
	DefaultDeadline = 5 * time.Minute
)

// A TrialPhase is the stage of a Trial.
type TrialPhase string

// The phases of a Trial, in their order. One that passes ends after TrialStarting, or after
// TrialRepeating if that run was a rehearsal. One that is aborted before TrialStarting skips TrialUndoing.
const (
	TrialPreparing  TrialPhase = "preparing"  // the project still serves, and the nodes pull the images
	TrialHolding    TrialPhase = "holding"    // new requests wait, and running ones finish
	TrialStopping   TrialPhase = "stopping"   // the services stop, each before its dependencies
	TrialClosing    TrialPhase = "closing"    // the nodes confirm the closure
	TrialSaving     TrialPhase = "saving"     // the snapshot is taken
	TrialStarting   TrialPhase = "starting"   // the new version starts and is judged
	TrialResetting  TrialPhase = "resetting"  // the writes of the rehearsal are discarded
	TrialRepeating  TrialPhase = "repeating"  // the new version starts again, and can no longer be undone
	TrialUndoing    TrialPhase = "undoing"    // the data and the objects return
	TrialRecovering TrialPhase = "recovering" // the earlier version starts and is judged
)

// A Verdict is the result of a Trial. Users see these values.
type Verdict string

// The verdicts. Only VerdictFailed blames the new version.
const (
	VerdictPassed  Verdict = "passed"
	VerdictFailed  Verdict = "failed"
	VerdictAborted Verdict = "aborted"
	// VerdictInconclusive means that the project does not work while it is closed, or that the earlier
	// version fails too.
	VerdictInconclusive Verdict = "inconclusive"
)

// A Trial runs a release while the project is closed, so that an undo with data loses no write that
// a client has seen acknowledged. Any leader can bring it to an end.
type Trial struct {
	ID   string `json:"id"` // of the request and of the Run
	User string `json:"user"`
	// Number is that of the release. If the trial ends before it has changed anything, the release
	// is removed from the History, and Number is 0.
	Number     int64         `json:"number,omitempty"`
	Previous   int64         `json:"previous"`
	Unattended bool          `json:"unattended,omitempty"` // it is an automatic update
	Settle     time.Duration `json:"settle"`
	Deadline   time.Duration `json:"deadline"`         // for the start of a version
	Claims     []string      `json:"claims,omitempty"` // that return to their snapshots

	// Rehearses is false in a trial that was stored before 0.7.0, which has no other field of this group.
	Rehearses bool     `json:"rehearses,omitempty"`
	Overlay   *Overlay `json:"overlay,omitempty"`
	// Directories get a snapshot before the second run, for a later undo. See directory.Member for the names.
	Directories         []string `json:"directories,omitempty"`
	ReportedDirectories []string `json:"reportedDirectories,omitempty"` // as DirectoryData.Reported

	Unisolated bool      `json:"unisolated,omitempty"` // the new version runs once, with outgoing traffic
	Check      PageCheck `json:"check,omitzero"`
	Exposed    []string  `json:"exposed,omitempty"`   // each as SERVICE:PORT or SERVICE:PORT/udp
	Broken     bool      `json:"broken,omitempty"`    // an update has left the earlier version failing
	OnlyPulls  bool      `json:"onlyPulls,omitempty"` // the release changes nothing but pulled images

	// Generation is how often the cluster had been recovered from an older Raft log.
	Generation uint64 `json:"generation,omitempty"`
	// Term identifies the term of the leader that has paused the project.
	Term string `json:"term,omitempty"`

	Phase    TrialPhase `json:"phase"`
	Waiting  string     `json:"waiting,omitempty"`  // the reason for the current wait
	Baseline Inspection `json:"baseline,omitzero"`  // of the earlier version
	Exited   []string   `json:"exited,omitempty"`   // services that had exited before the trial
	Recovery string     `json:"recovery,omitempty"` // ID of the Undo or Run that starts the earlier version

	// Killed lists the earlier version's services with data that did not stop in time. It is known only
	// if StopsChecked is true.
	Killed       []string `json:"killed,omitempty"`
	StopsChecked bool     `json:"stopsChecked,omitempty"`

	// Up lists the services that have passed their checks in this phase, so that their dependents start.
	Up []string `json:"up,omitempty"`
	// Overlaid is true while the Closure has the Overlay.
	Overlaid bool `json:"overlaid,omitempty"`
	// Blocked lists some of the servers that the closed run could not reach.
	Blocked []string `json:"blocked,omitempty"`
	// Resumed is how often the second run has begun again after the failure of a node or a leader.
	Resumed  int  `json:"resumed,omitempty"`
	Resuming bool `json:"resuming,omitempty"` // its Run waits until the interrupted Jobs have been reset

	// Verdict is final only once the trial has ended.
	Verdict Verdict  `json:"verdict,omitempty"`
	Problem *Problem `json:"problem,omitempty"` // the failed check, or the reason for the abort
	Log     []string `json:"log,omitempty"`     // the last lines of the service that has failed
	Undone  bool     `json:"undone,omitempty"`  // code and data have returned
	// Stuck is why they cannot return, or why the second run fails. The project then stays closed until
	// that changes, or until a user applies or undoes a release.
	Stuck    string   `json:"stuck,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	Remarks  []string `json:"remarks,omitempty"` // about a version that has passed, such as what was not checked

	Since  time.Time `json:"since"`
	Paused time.Time `json:"paused,omitzero"` // when requests began to wait
	Ended  time.Time `json:"ended,omitzero"`  // when the project opened
}

// Active reports whether the trial has yet to end. t may be nil.
func (t *Trial) Active() bool { return t != nil && t.Ended.IsZero() }

// In reports whether the trial is active and in one of the phases. t may be nil.
func (t *Trial) In(phases ...TrialPhase) bool { return t.Active() && slices.Contains(phases, t.Phase) }

// Undecided reports whether the trial may still pass, and may still be aborted. t may be nil.
func (t *Trial) Undecided() bool { return t.Active() && t.Verdict == "" && !t.Repeated() }

// Repeated reports whether the trial has reached its second run, the point of no return. t may be nil.
func (t *Trial) Repeated() bool { return t != nil && t.Phase == TrialRepeating }

// RunsVersion reports whether the trial is in a phase in which services run. t may be nil.
func (t *Trial) RunsVersion() bool { return t.In(TrialStarting, TrialRepeating, TrialRecovering) }

// AllClaims returns the claims that have a snapshot or an overlay.
func (t *Trial) AllClaims() []string {
	if t.Overlay == nil {
		return t.Claims
	}
	return slices.Concat(t.Claims, t.Overlay.Claims)
}

// IsStuck reports whether the project is closed and needs a user's help. t may be nil.
func (t *Trial) IsStuck() bool { return t.Active() && t.Stuck != "" }

// Stage returns the stage of the project's Closure, or "" if the project is open. t may be nil.
func (t *Trial) Stage() ClosureStage {
	switch {
	case !t.Active(), t.In(TrialPreparing):
		return ""
	case t.In(TrialRecovering) && t.Undone && t.Rehearses:
		return StageOutgoing
	case t.In(TrialHolding, TrialStopping, TrialRecovering):
		return StageHolding
	case t.Unisolated, t.In(TrialRepeating):
		return StageOutgoing
	}
	return StageClosed
}

var trialActivities = map[TrialPhase]string{
	TrialPreparing:  "pulling the images",
	TrialHolding:    "waiting for running requests to finish",
	TrialStopping:   "stopping the services",
	TrialClosing:    "closing the project",
	TrialSaving:     "taking a snapshot of the volumes",
	TrialStarting:   "starting the new version",
	TrialResetting:  "the rehearsal has passed; discarding its writes",
	TrialRepeating:  "starting the new version again, on the real data and with outgoing traffic",
	TrialUndoing:    "returning to the earlier code and data",
	TrialRecovering: "starting the earlier version",
}

// Activity describes what an active trial is doing.
func (t *Trial) Activity() string {
	switch {
	case t.Stuck != "" && t.Repeated():
		return "the project stays closed, because its second run fails: " + t.Stuck
	case t.Stuck != "":
		return "the project stays closed, because it cannot return to the earlier data: " + t.Stuck
	case t.Waiting != "":
		return t.Waiting
	}
	return trialActivities[t.Phase]
}

// Outcome returns the outcome of the trial's release so far.
func (t *Trial) Outcome() Outcome {
	switch {
	case t.Verdict == "":
		return InProgress
	case t.Verdict == VerdictPassed:
		return Succeeded
	case t.Undone:
		return RolledBack
	case t.Number == 0:
		return Interrupted
	}
	return Failed
}

// Summary names the state in which a trial has left the project. It is empty if the trial has passed,
// or still may.
func (t *Trial) Summary() string {
	previous := "release " + strconv.FormatInt(t.Previous, 10)
	switch {
	case t.Verdict == "", t.Verdict == VerdictPassed:
		return ""
	case t.Repeated():
		return "the rehearsal passed, but the second run did not; it has used the real data, and was not undone"
	case t.Undone && t.Unisolated:
		return "returned to " + previous + " with its volumes" + t.describeLoss() + "; changes outside the project were not undone"
	case t.Number == 0 && len(t.Killed) > 0:
		return previous + " stays in place" + t.describeLoss()
	case t.Number == 0:
		return "nothing was changed"
	case t.Undone:
		return "returned to " + previous + " with its data" + t.describeLoss()
	case t.Stuck != "":
		return "cannot return to " + previous + ": " + t.Stuck
	}
	return "returning to " + previous + " with its data"
}

// describeLoss returns a clause about the writes from before the trial, as far as they were checked.
func (t *Trial) describeLoss() string {
	switch {
	case len(t.Killed) > 0:
		return "; unsaved data may be missing, because the trial had to kill " + strings.Join(t.Killed, ", ")
	case t.Unisolated: // it may have fetched and acknowledged work
		return ""
	case t.StopsChecked && t.Overlay != nil:
		return "; no acknowledged write was lost from its volumes and directories"
	case t.StopsChecked:
		return "; no acknowledged write was lost from its volumes"
	}
	return ""
}
