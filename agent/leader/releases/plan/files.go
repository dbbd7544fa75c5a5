package plan

import (
	"slices"

	"github.com/skein-dev/skein/agent/object/release"
)

// planFiles decides which local files are written or returned, and which services stop for that.
func (p *planner) planFiles() {
	for i := range p.Files {
		f := &p.Files[i]
		users := p.usersOf(f)
		needed := slices.ContainsFunc(users, func(s *release.Step) bool { return s.In(release.StepPreparing) })

		switch {
		case f.State == release.FilePending && needed:
			f.State = release.FileWriting
		case f.State == release.FileWriting && !needed:
			f.State = release.FileFailed
		case f.State == release.FileWritten && p.isUnwanted(users):
			f.State = release.FileReturning
		}
	}

	for i := range p.Steps {
		s := &p.Steps[i]
		s.KeptStopped = slices.ContainsFunc(s.Files, func(claim string) bool { return p.stopsFor(s, p.File(claim)) })
	}
}

func (p *planner) usersOf(f *release.File) []*release.Step {
	return p.Select(func(s *release.Step) bool { return slices.Contains(s.Files, f.Claim) })
}

// isUnwanted reports whether a written file must return, given its users. That is so if one of them is
// rolled back, or if it would remain only for failed Jobs and for services that the release leaves
// untouched. An apply deletes no file, so a failed migration's could not be withdrawn otherwise.
func (p *planner) isUnwanted(users []*release.Step) bool {
	returned := false
	rejected := false
	needed := false
	for _, s := range users {
		switch {
		case s.In(release.StepPreparing), s.IsJob() && s.In(release.StepUpdating):
			return false // it is about to use the file, or is using it
		case s.Returns():
			returned = true
		case s.In(release.StepPending) && p.Halt != nil, s.IsJob() && s.In(release.StepFailed):
			rejected = true
		case s.In(release.StepPending), !s.Migration:
			needed = true
		}
	}

	unused := rejected && !needed
	return p.Previous != 0 && (returned || unused)
}

// stopsFor reports whether a service must not run because of a file. It stays stopped until its own
// objects match the file.
func (p *planner) stopsFor(s *release.Step, f *release.File) bool {
	switch {
	case !f.Single || s.Service == "":
		return false
	case f.InFlight():
		return true
	case f.State == release.FileReturned:
		return s.In(release.StepReturning)
	case f.State == release.FileWritten && s.In(release.StepPending):
		return p.Halt == nil || p.migrationUses(f)
	}
	return f.State == release.FileWritten && s.In(release.StepPreparing)
}

// migrationUses reports whether a Job that has begun and not ended mounts a file.
func (p *planner) migrationUses(f *release.File) bool {
	return slices.ContainsFunc(p.usersOf(f), func(s *release.Step) bool {
		return s.IsJob() && s.In(release.StepPreparing, release.StepUpdating)
	})
}

// mayWrite reports whether the users of a single file have stopped. A directory is written live.
func (p *planner) mayWrite(f *release.File) bool {
	running := slices.ContainsFunc(p.usersOf(f), func(s *release.Step) bool { return p.seen.Services[s.Service].Running })
	return !f.Single || !running
}

func (p *planner) awaitsFiles(s *release.Step) bool {
	return slices.ContainsFunc(s.Files, func(claim string) bool { return p.File(claim).InFlight() })
}
