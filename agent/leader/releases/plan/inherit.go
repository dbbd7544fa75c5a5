package plan

import (
	"cmp"
	"slices"

	"github.com/skein-dev/skein/agent/object/release"
)

// Inherit makes a run responsible for the services that its predecessor has left unproven. Otherwise a
// release could succeed although such a service fails, and a rollback would return to a version that
// has never worked. earlier may be nil.
func Inherit(run, earlier *release.Run, seen map[string]Status) {
	if earlier == nil {
		return
	}

	unproven := slices.DeleteFunc(earlier.In(release.StepUpdating, release.StepFailed), func(s *release.Step) bool {
		return s.Excused || seen[s.Service].Health == Healthy || seen[s.Service].Program != s.Program
	})

	for _, old := range earlier.In(release.StepUpdating, release.StepFailed, release.StepUpdated) {
		// A Job is never rolled back, so no service returns with it.
		leads := func(s *release.Step) bool { return !s.IsJob() && follows(old, s) }
		related := slices.Contains(unproven, old) || slices.ContainsFunc(unproven, leads)
		if s := run.Step(old.Service); related && s != nil && s.Workload == old.Workload {
			inheritStep(s, old, earlier.Previous)
			inheritFiles(run, s, earlier, old)
		}
	}
}

func inheritStep(s, old *release.Step, previous int64) {
	continues := !s.HasWork() && !old.In(release.StepFailed)
	if continues {
		s.State = old.State
		s.Since = old.Since
		s.NewProgram = old.NewProgram
		s.KnownRollback = old.KnownRollback
		s.ReturnsFiles = old.ReturnsFiles
	}

	s.Unproven = old.NewProgram || old.Unproven
	s.Previous = cmp.Or(old.Previous, previous)
	s.Inherited = []release.Change{{Ref: s.Workload}}
	for _, change := range slices.Concat(old.Inherited, old.Stops, old.Writes, old.Deletes) {
		s.Inherited = withChange(s.Inherited, release.Change{Ref: change.Ref})
	}

	s.Migrated = old.Migrated
	s.Wrote = old.Wrote
	if len(s.Images) == 0 {
		s.Images = old.Images
	}
	if lacksFallback(old) {
		s.Previous = 0
	}
}

func inheritFiles(run *release.Run, s *release.Step, earlier *release.Run, old *release.Step) {
	for _, claim := range old.Files {
		written := *earlier.File(claim)
		if written.State != release.FileWritten {
			continue
		}

		// A pending step would stop for a written file, so it inherits only those that change again.
		if run.File(claim) == nil && s.Written() {
			written.Count = 0
			run.Files = append(run.Files, written)
		}

		f := run.File(claim)
		if f == nil {
			continue
		}
		f.Previous = cmp.Or(written.Previous, earlier.Previous)
		if s.Written() && !slices.Contains(s.Files, claim) {
			s.Files = append(s.Files, claim)
		}
	}
}
