package release

import (
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object/storage"
)

// A ServiceState is what a release has done to a service. Users see these values.
type ServiceState string

// The states of a Service.
const (
	ServiceUnchanged  ServiceState = "unchanged"
	ServicePending    ServiceState = "pending" // it has not begun, and may never
	ServiceUpdating   ServiceState = "updating"
	ServiceUpdated    ServiceState = "updated"
	ServiceFailed     ServiceState = "failed" // it keeps the new version
	ServiceRolledBack ServiceState = "rolled back"
)

// ServiceState returns the state of the step's service.
func (s *Step) ServiceState() ServiceState {
	switch {
	case !s.HasWork():
		return ServiceUnchanged
	case s.In(StepPending):
		return ServicePending
	case s.In(StepUpdated):
		return ServiceUpdated
	case s.In(StepFailed):
		return ServiceFailed
	case s.In(StepRecovering, StepRolledBack):
		return ServiceRolledBack
	}
	return ServiceUpdating
}

// Failure returns the problem that determines the outcome, or nil.
func (r *Run) Failure() *Problem {
	failed := r.Select(func(s *Step) bool { return s.Problem != nil && !s.Excused })
	for _, s := range failed {
		if s.Problem.Cause == CauseRolledBack {
			return s.Problem
		}
	}

	explains := r.Halt != nil && r.Halt.Cause != CauseReplaced
	if explains || len(failed) == 0 {
		return r.Halt
	}
	return failed[0].Problem
}

// Returning reports whether a rollback is in progress.
func (r *Run) Returning() bool {
	if !r.Active() {
		return false
	}

	returnsFile := slices.ContainsFunc(r.Files, func(f File) bool { return f.State == FileReturning })
	return returnsFile || len(r.Select((*Step).Returns)) > 0
}

// Outcome returns the outcome of the release so far.
func (r *Run) Outcome() Outcome {
	failure := r.Failure()
	halted := r.Halt != nil && !r.Returning() && len(r.In(StepPreparing)) == 0
	open := r.Active() && !halted

	switch {
	case open && !r.Written():
		return InProgress
	case open:
		return RollingOut
	case failure == nil:
		return Succeeded
	case failure.Cause == CauseRolledBack:
		return RolledBack
	case failure.Cause == CauseInterrupted:
		return Interrupted
	case failure.Cause == CauseReplaced:
		return Replaced
	}
	return Failed
}

// Summary names the state in which a release has left the project. It is empty if every change has
// been made, or still may be.
func (r *Run) Summary() string {
	var returned, kept, ran, unstarted, untouched []string
	for _, s := range r.Select(func(s *Step) bool { return s.Service != "" && s.HasWork() }) {
		switch {
		case s.Returns():
			returned = append(returned, s.Service)
		case s.In(StepPending) && s.New:
			unstarted = append(unstarted, s.Service)
		case s.In(StepPending):
			untouched = append(untouched, s.Service)
		case s.Migration && s.In(StepUpdated):
			ran = append(ran, s.Service)
		case !s.Migration:
			kept = append(kept, s.Service)
		}
	}

	var unwritten, partial []string
	for _, f := range r.Files {
		switch f.State {
		case FileWritten, FileKept:
			kept = append(kept, f.Path)
		case FileConflict:
			unwritten = append(unwritten, f.Path)
		case FileFailed:
			partial = append(partial, f.Path)
		default:
		}
	}

	var parts []string
	add := func(title string, names []string) {
		if len(names) > 0 {
			parts = append(parts, title+": "+strings.Join(names, ", "))
		}
	}

	add("rolled back", returned)
	if r.Halt != nil {
		add("not started", unstarted)
		add("not updated", untouched)
	}
	if r.Failure() != nil {
		add("not removed", r.obsoleteServices())
	}
	if r.Failure() != nil && r.Previous != 0 {
		add("keeping the new version", kept)
		add("completed", ran)
	}
	add("not written", unwritten)
	add("possibly written in part", partial)
	return strings.Join(parts, "; ")
}

// obsoleteServices returns the removed services that the run has not deleted yet.
func (r *Run) obsoleteServices() (names []string) {
	for _, change := range r.Cleanup {
		if slices.Contains([]string{"Deployment", "DaemonSet", "CronJob"}, change.Kind) {
			names = append(names, change.Name)
		}
	}
	return names
}

// Activity describes what an active run is doing.
func (r *Run) Activity() string {
	for _, f := range r.Files {
		if f.InFlight() {
			return "writing " + f.Path
		}
	}

	if names := serviceNames(r.In(StepReturning, StepRecovering)); names != "" {
		return "rolling back " + names
	}
	if names := serviceNames(r.In(StepPreparing, StepUpdating)); names != "" {
		return "updating " + names
	}
	if r.Review.NeedsBaseline() {
		return "examining the running version"
	}
	if names := serviceNames(r.In(StepPending)); names != "" {
		return "waiting for the dependencies of " + names
	}
	if r.Review.IsFailing() {
		return "checking the new version: " + r.Review.Failing
	}
	if r.Review.Undecided() {
		return "checking the new version"
	}
	return "deleting obsolete objects"
}

func serviceNames(steps []*Step) string {
	var names []string
	for _, s := range steps {
		if s.Service != "" {
			names = append(names, s.Service)
		}
	}
	return strings.Join(names, ", ")
}

// RunOf returns the run of a release, or nil. r may be nil.
func (h *History) RunOf(r *Release) *Run {
	if r == nil || h.Run == nil || h.Run.Number != r.Number {
		return nil
	}
	return h.Run
}

// LastRunOf is like RunOf, but also returns a run that has been set aside. Use it to determine whether a
// release may have changed the data.
func (h *History) LastRunOf(r *Release) *Run {
	if r != nil && h.SetAside != nil && h.SetAside.Number == r.Number {
		return h.SetAside
	}
	return h.RunOf(r)
}

// Activity is like Run.Activity, but includes the wait for the snapshot.
func (h *History) Activity() string {
	pending := h.Pending()
	if pending == nil {
		return h.Run.Activity()
	}

	if pending.Data.DirectoriesAre(storage.ClaimPending) {
		return "waiting for a snapshot of the directories"
	}
	for _, claim := range pending.Data.Claims {
		if claim.Problem != "" {
			return "waiting for a snapshot of the volumes: " + claim.Problem
		}
	}
	return "waiting for a snapshot of the volumes"
}
