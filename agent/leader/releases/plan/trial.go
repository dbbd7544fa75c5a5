package plan

import (
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// portTimeout is how long a service in a trial waits for a dependency that only has to be started. An
// ordinary release finds that dependency serving, and migrations often rely on that.
const portTimeout = 30 * time.Second

// IsLongRunning reports whether a step's service is neither a Job nor a scheduled task.
func IsLongRunning(s *release.Step) bool {
	return s.Service != "" && !s.IsJob() && s.Workload.Kind != object.KindCronJob
}

// KeepExited keeps a run from starting the services that have exited, unless it changes them.
func KeepExited(run *release.Run) {
	for i := range run.Steps {
		run.Steps[i].Revive = false
	}
}

// FromStop makes a run start a project that has been stopped, except for the services that had exited
// before. It rolls back no service.
//
// The caller sets Run.Stopped when it pauses the project. Until then, lost Pods must be replaced.
func FromStop(run *release.Run, exited []string) {
	run.Previous = 0
	for _, s := range run.Select(IsLongRunning) {
		s.Revive = s.Revive || !slices.Contains(exited, s.Service)
	}
}

// DeferToTrial changes an observation so that a run leaves its deadlines, and the verdicts on its
// long-running services, to a trial. up lists the services that have passed the trial's checks.
func DeferToTrial(run *release.Run, seen Observed, up []string) {
	for i := range run.Steps {
		s := &run.Steps[i]
		status := seen.Services[s.Service]
		if IsLongRunning(s) && s.HasWork() {
			status = asJudged(status, slices.Contains(up, s.Service))
		}
		status.Elapsed = 0
		seen.Services[s.Service] = status
	}
}

func asJudged(status Status, up bool) Status {
	status.Available = up
	status.Unhealthy = ""
	maps.DeleteFunc(status.ExitCodes, func(_ string, code int) bool { return code != 0 })
	if up {
		status.Health = Healthy
		return status
	}

	status.Health = Progressing
	if status.Elapsed < portTimeout {
		status.Started = nil
	}
	return status
}

// Repeat makes a run that has succeeded start its services again, and write its files into the reverted
// claims again. It writes no object, so neither a lost right nor a webhook can stop it.
func Repeat(run *release.Run, reverted []string) {
	run.Submitter = nil
	for i := range run.Steps {
		s := &run.Steps[i]
		s.Revive = s.Service != "" && s.HasWork()
		s.Stops = nil
		s.Writes = nil
		s.Deletes = nil
		s.Retry = false
	}

	for i := range run.Files {
		if f := &run.Files[i]; f.State == release.FileWritten && slices.Contains(reverted, f.Claim) {
			f.State = release.FilePending
		}
	}
	rewind(run)
}

// Resume makes a repeated run begin again. Services that are up and Jobs that have completed stay so.
func Resume(run *release.Run) {
	for _, s := range run.Select(IsLongRunning) {
		s.NewProgram = false // its Pods exist, so those that have exited must be replaced
	}
	for i := range run.Files {
		if f := &run.Files[i]; f.State == release.FileFailed || f.InFlight() {
			f.State = release.FilePending
		}
	}
	rewind(run)
}

func rewind(run *release.Run) {
	run.Ended = time.Time{}
	run.Halt = nil
	run.Abandoned = false
	for i := range run.Steps {
		run.Steps[i].State = release.StepPending
		run.Steps[i].Problem = nil
		run.Steps[i].Excused = false
	}
}
