package plan

import (
	"slices"

	"github.com/skein-dev/skein/agent/object/release"
)

// EndangersData reports whether a run changes an image or migrates, so that it needs a snapshot. earlier and
// desired are the images of the previous release and of this one. They decide for a service that was down.
func EndangersData(run *release.Run, earlier, desired []release.Image) bool {
	return slices.ContainsFunc(run.Steps, func(s release.Step) bool {
		migrates := s.Migration && s.NewProgram
		isOther := func(image release.Image) bool { return image.Service == s.Service && !slices.Contains(earlier, image) }
		startsOther := s.New && len(s.Volumes) > 0 && slices.ContainsFunc(desired, isOther)
		return migrates || startsOther || len(s.Images) > 0
	})
}

// checkSnapshot halts a run that lacks the snapshot that it needs. Its steps wait for that snapshot, so
// it has changed nothing.
func (p *planner) checkSnapshot() {
	begun := !p.Steps[0].In(release.StepPending)
	if !p.NeedsSnapshot || p.seen.SnapshotFailure == "" || begun {
		return
	}
	p.HaltFor(&release.Problem{
		Cause: release.CauseInterrupted, Message: Clip(p.seen.SnapshotFailure) + "; the release has changed nothing", NoSnapshot: true,
		Hint: `"skein status" shows the state of the data; to release without a way back to the present data, add --allow-no-snapshot`,
	})
}

// noteIrreversible records which services must keep their new images, whatever happens to them.
func (p *planner) noteIrreversible() {
	if p.IsUndo() {
		return
	}

	for _, s := range p.Select(IsLongRunning) {
		seen := p.seen.Services[s.Service]
		if !seen.ReplacesPulled || s.Returns() || seen.Health == RolledBack {
			continue
		}

		started := s.Written() && len(seen.Started) > 0
		if started && seen.Writes {
			s.Wrote = true
		}
		if p.hasMigrated(s) {
			s.Migrated = true
		}
	}
}

// hasMigrated reports whether the run has started a migration, or a Job with the new image of a service.
func (p *planner) hasMigrated(s *release.Step) bool {
	return slices.ContainsFunc(p.Steps, func(job release.Step) bool {
		migrates := job.Migration || overlaps(job.Images, s.Images)
		started := job.In(release.StepUpdated) || len(p.seen.Services[job.Service].Started) > 0
		return job.IsJob() && job.NewProgram && job.Written() && migrates && started
	})
}
