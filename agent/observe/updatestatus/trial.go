// Package updatestatus describes the trials and the automatic updates of a project, so that status,
// the history, the metrics and the notifications agree.
//
// Each text is one printable line. Its first clause becomes the title of a notification, so text from
// images, logs and registries appears only after the first semicolon.
package updatestatus

import (
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/object/release"
)

const (
	// stopAllowance is how long a trial waits for the services to stop.
	stopAllowance = 10 * time.Minute
	// stepAllowance covers the short steps: confirmations, the snapshot, the revert and an election.
	stepAllowance = 2 * time.Minute

	maxDetail = 300 // bytes of text from another source
)

// pauseLimit returns the longest pause with which a trial can still be in its present phase.
func pauseLimit(t *release.Trial) time.Duration {
	start := t.Deadline + 2*t.Settle
	closed := stopAllowance + stepAllowance

	switch {
	case t.In(release.TrialHolding):
		return stepAllowance
	case t.In(release.TrialStarting):
		return closed + start
	case t.In(release.TrialUndoing, release.TrialResetting):
		return closed + start + stepAllowance
	case t.In(release.TrialRecovering, release.TrialRepeating):
		return closed + 2*start + stepAllowance
	}
	return closed
}

// Overdue reports whether a trial is stuck, or has paused its project for longer than its limits
// allow. t may be nil.
func Overdue(t *release.Trial, now time.Time) bool {
	if t.Stage() == "" {
		return false
	}
	return t.IsStuck() || now.Sub(t.Paused) > pauseLimit(t)
}

// HangingUndoAdvice is the advice for a project for which UndoHangs is true.
const HangingUndoAdvice = `the undo continues by itself once its cause is fixed, and no apply can open the project before; "skein status" shows the cause`

// briefUndo is the age up to which the undo of a stuck trial is taken for one of its regular retries.
const briefUndo = 30 * time.Second

// UndoHangs reports whether a trial is stuck in an undo that no command can replace, as while its volumes
// have parts of two states.
func UndoHangs(h *release.History, now time.Time) bool {
	u := h.Undo
	return h.Trial.IsStuck() && u != nil && !u.Stuck() && now.Sub(u.Since) >= briefUndo
}

// PlannedPause reports whether a trial has paused its project and is within its limits. t may be nil.
func PlannedPause(t *release.Trial, now time.Time) bool { return t.Stage() != "" && !Overdue(t, now) }

// Pause returns for how long a trial that has ended held the requests.
func Pause(t *release.Trial) time.Duration {
	if t.Paused.IsZero() {
		return 0
	}
	return max(0, t.Ended.Sub(t.Paused))
}

// Running describes the active trial of a project.
func Running(h *release.History, now time.Time) string {
	t := h.Trial
	subject := "a release by " + Printable(t.User)
	if t.Unattended {
		subject = "an automatic update"
	}

	paused := now.Sub(t.Paused).Round(time.Second)
	switch {
	case t.IsStuck() && t.Repeated():
		return fmt.Sprintf("%s stays closed after the trial of %s; the rehearsal passed, but the second run fails on the real data: %s",
			h.Subject(), subject, Printable(t.Stuck))
	case t.IsStuck():
		return fmt.Sprintf("%s stays closed after the trial of %s; it cannot return to the earlier data: %s", h.Subject(), subject, Printable(t.Stuck))
	case Overdue(t, now):
		return fmt.Sprintf("%s has been closed for longer than its trial allows; after %v, the state is: %s", h.Subject(), paused, activity(h))
	case t.Stage() == "":
		return fmt.Sprintf("%s is preparing the trial of %s, and still serves: %s", h.Subject(), subject, activity(h))
	}
	return fmt.Sprintf("%s has been paused for %v for the trial of %s: %s", h.Subject(), paused, subject, activity(h))
}

func activity(h *release.History) string {
	t := h.Trial
	text := Printable(t.Activity())
	if t.Problem != nil {
		text += " (" + Printable(t.Problem.Message) + ")"
	}
	return text
}

// Printable returns text from another source as one short line without control characters.
func Printable(text string) string { return delivery.Line(text, maxDetail) }
