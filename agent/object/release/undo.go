package release

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
)

// An UndoPhase is the stage of an Undo.
type UndoPhase string

// The phases of an Undo. One without data has only UndoRestoring.
const (
	UndoStopping  UndoPhase = "stopping"  // the Pods stop, and the revert is requested
	UndoReverting UndoPhase = "reverting" // the volumes return to their snapshots
	UndoRestoring UndoPhase = "restoring" // the objects are written
	UndoStarting  UndoPhase = "starting"  // the services start in the order of their dependencies
)

// An Undo is the intent to return to an earlier release. Any leader can continue it.
type Undo struct {
	ID    string    `json:"id"` // of the request
	User  string    `json:"user"`
	Since time.Time `json:"since"`
	From  int64     `json:"from"`
	To    int64     `json:"to"`
	// Revision is the name of a Deployment's Revision with the number From.
	Revision string `json:"revision,omitempty"`
	// Claims return to their snapshots. If there are any, the undo keeps the Pods stopped.
	Claims []storage.ReleaseClaim `json:"claims,omitempty"`
	// Directories return to their snapshot too, if it is not nil.
	Directories *UndoDirectories `json:"directories,omitempty"`
	// Overlaid is true if a trial has discarded an Overlay. That counts as data that returns.
	Overlaid bool `json:"overlaid,omitempty"`
	// Kept lists the other writable claims. They keep their data.
	Kept []string `json:"kept,omitempty"`
	// Discard is true if the newer data of Claims is not kept.
	Discard bool `json:"discard,omitempty"`
	// Generation is how often the cluster had been recovered from an older Raft log.
	Generation uint64 `json:"generation,omitempty"`
	// Submitter is the user whose rights an undo without data has, or nil.
	Submitter *Submitter `json:"submitter,omitempty"`
	// Replaced is the stuck undo that continues if this one fails before it has changed anything.
	Replaced *Undo `json:"replaced,omitempty"`

	Phase   UndoPhase `json:"phase"`
	Waiting string    `json:"waiting,omitempty"` // the reason for the current wait
	// Problem is why the objects cannot be written. In History.LastUndo, it is why the undo failed.
	Problem string    `json:"problem,omitempty"`
	Started []string  `json:"started,omitempty"` // services that are no longer kept stopped
	Warning string    `json:"warning,omitempty"`
	Ended   time.Time `json:"ended,omitzero"`

	// SetAside is the name of the snapshot with the data from before the undo, once that exists.
	SetAside      string    `json:"setAside,omitempty"`
	SetAsideUntil time.Time `json:"setAsideUntil,omitzero"`
}

// UndoDirectories lists the host paths and directory volumes that an undo reverts.
type UndoDirectories struct {
	Snapshot string   `json:"snapshot"` // ID
	Names    []string `json:"names"`
	Reverted bool     `json:"reverted,omitempty"` // all their files have returned
}

// WithData reports whether the undo returns to earlier data.
func (u *Undo) WithData() bool { return len(u.Claims) > 0 || u.Directories != nil || u.Overlaid }

// RevertsDirectories reports whether the undo has yet to complete the revert of directories.
func (u *Undo) RevertsDirectories() bool { return u.Directories != nil && !u.Directories.Reverted }

// Reverts reports whether the undo reverts a claim.
func (u *Undo) Reverts(claim string) bool {
	if u.Directories != nil && slices.Contains(u.Directories.Names, claim) {
		return true
	}
	return slices.ContainsFunc(u.Claims, func(c storage.ReleaseClaim) bool { return c.Claim == claim })
}

// Stuck reports whether the undo needs the user's help. Another command may then replace it.
func (u *Undo) Stuck() bool { return u.Problem != "" }

// Step describes what the undo is doing.
func (u *Undo) Step() string {
	switch {
	case u.Stuck() && u.RevertsDirectories():
		return "cannot revert the directories: " + u.Problem
	case u.Stuck():
		return "cannot restore the objects: " + u.Problem
	case u.Waiting != "":
		return u.Waiting
	case u.Phase == UndoStopping:
		return "stopping the Pods"
	case u.Phase == UndoReverting:
		return "reverting the data"
	case u.Phase == UndoRestoring:
		return "restoring the objects"
	}
	return "starting the services"
}

// failureReportTime is how long a failed undo is reported, unless another release follows.
const failureReportTime = time.Hour

// DescribeUndo describes an undo that is in progress or has recently failed, or returns "".
func (h *History) DescribeUndo(now time.Time) string {
	if u := h.Undo; u != nil {
		text := fmt.Sprintf("%s is returning %s to %s", u.User, h.Subject(), h.Label(u.To))
		if u.WithData() {
			text += " with its data"
		}
		text += ": " + u.Step()
		switch {
		case u.Stuck() && u.WithData() && !u.Discard:
			back := h.Command("undo", "--data", "--to-revision", strconv.FormatInt(u.From, 10))
			text += `; the undo continues once that is fixed; to return to the newer code and data instead, run "` + back + `"`
		case u.Stuck():
			text += "; the undo continues once that is fixed, or another undo can replace it"
		}
		return text
	}

	u := h.LastUndo
	if u == nil || u.Problem == "" || now.Sub(u.Ended) > failureReportTime {
		return ""
	}
	if head := h.Head(); head != nil && head.ID != u.ID && head.At.After(u.Since) {
		return ""
	}
	return fmt.Sprintf("%s did not return to %s: %s", h.Subject(), h.Label(u.To), u.Problem)
}

// KeepsStopped reports whether a project's undo, run, trial or hold keeps Pods with the given labels from running.
func (h *History) KeepsStopped(labels map[string]string) bool {
	if labels[LabelProject] != h.Namespace {
		return false
	}

	service := labels[LabelService]
	if h.Hold.Keeps(service) {
		return true
	}
	forData := h.Undo != nil && h.Undo.WithData() && !slices.Contains(h.Undo.Started, service)
	forOrder := h.Run.Active() && h.Run.awaits(service)
	return forData || forOrder || h.trialKeepsStopped(labels) || slices.Contains(h.Run.StoppedForFiles(), service)
}

func (h *History) trialKeepsStopped(labels map[string]string) bool {
	switch {
	case h.Trial.Stage() == "":
		return false
	case labels[LabelComponent] == ComponentScheduled:
		return true
	case h.Trial.RunsVersion() && h.Run != nil: // a user's undo removes the run of a stuck trial
		return h.Run.awaits(labels[LabelService]) // also if the run has been halted
	}
	return !h.Trial.In(TrialHolding)
}
