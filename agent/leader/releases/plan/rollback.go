package plan

import (
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// rollBack returns a failed service to the previous release, and halts an apply.
func (p *planner) rollBack(s *release.Step, seen Status) {
	s.Problem = problem(release.CauseRolledBack, s, "service "+s.Service+" was rolled back: "+seen.Reason, seen.Hint)
	s.State = release.StepReturning
	if p.Previous == 0 {
		s.State = release.StepRecovering
	}

	if p.IsUndo() {
		return
	}
	p.excuse(s, s.Problem)
	if !s.Excused {
		p.HaltFor(s.Problem)
	}
}

// mayReturn reports whether the run may give a service its earlier objects on its own accord.
func (p *planner) mayReturn(s *release.Step) bool { return p.Previous != 0 && !s.Irreversible() }

// spreadRollbacks returns the services that have made the same change as one that is rolled back.
func (p *planner) spreadRollbacks() {
	if p.Previous == 0 || p.IsUndo() {
		return
	}

	for _, failed := range p.Select(func(s *release.Step) bool { return s.Returns() && s.Problem != nil && !s.Excused }) {
		for _, s := range p.In(release.StepUpdating, release.StepUpdated, release.StepFailed) {
			if p.mayReturn(s) && follows(s, failed) {
				s.State = release.StepReturning
			}
		}
	}
}

// follows reports whether s returns together with a service that has failed.
func follows(s, failed *release.Step) bool {
	if s.IsJob() || s.Final || lacksFallback(s) {
		return false
	}

	// A healthy database may have upgraded its files. One that is still starting is judged first.
	hasOwnData := len(without(s.Volumes, failed.Volumes)) > 0
	if hasOwnData && s.NewProgram && !s.In(release.StepFailed) {
		return false
	}
	return overlaps(s.Images, failed.Images) || overlaps(s.Files, failed.Files)
}

// lacksFallback reports whether a service has no earlier version that has ever worked.
func lacksFallback(s *release.Step) bool {
	neverWorked := s.Unproven && s.Previous == 0
	return s.New || neverWorked
}

// Inverse returns the changes that give a service its earlier objects.
//
// A workload that its own controller has rolled back keeps its failed template, which explains the
// failure. It also keeps the configuration that belongs to that template, because the revision that
// runs has copies of the earlier one.
func Inverse(run *release.Run, s *release.Step, live, earlier Objects) (writes, deletes []release.Change) {
	var kept []release.Ref
	for _, other := range run.Select(func(other *release.Step) bool { return other.KeepsTemplate }) {
		kept = append(kept, other.Workload)
		if workload := live.Find(other.Workload); workload != nil && other.Workload.Kind == object.KindDeployment {
			kept = append(kept, ConfigOf(workload)...)
		}
	}

	refs := []release.Ref{s.Workload}
	for _, change := range slices.Concat(s.Inherited, s.Stops, s.Writes, s.Deletes) {
		refs = append(refs, change.Ref)
	}
	refs = append(refs, returningJobs(run, s, live)...)
	if workload := earlier.WorkloadOf(s.Service); workload != nil {
		isLive := func(ref release.Ref) bool { return live.Find(ref) != nil }
		refs = append(refs, slices.DeleteFunc(ConfigOf(workload), isLive)...) // the cleanup may have deleted it
	}

	for _, ref := range refs {
		switch {
		case slices.Contains(kept, ref):
		case earlier.Find(ref) != nil:
			writes = withChange(writes, release.Change{Ref: ref})
		case !isConfig(ref):
			deletes = withChange(deletes, release.Change{Ref: ref})
		}
	}
	return writes, deletes
}

// returningJobs returns the old and the new Jobs that have completed with a service's images in an update.
// The old ones return with their results, or the next apply of the unchanged file would run them again.
func returningJobs(run *release.Run, s *release.Step, live Objects) (refs []release.Ref) {
	for _, update := range run.Updates {
		job := live.Find(update.Workload)
		if update.Replaces == "" || job == nil || OutcomeOf(job) != release.Succeeded {
			continue
		}
		if overlaps(run.Step(ServiceOf(job)).Images, s.Images) {
			refs = append(refs, update.Workload, release.Ref{Kind: object.KindJob, Name: update.Replaces})
		}
	}
	return refs
}
