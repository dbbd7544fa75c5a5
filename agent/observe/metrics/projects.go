package metrics

import (
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
	"github.com/skein-dev/skein/consensus/state"
)

var (
	projectFamilies families

	projectPaused = projectFamilies.gauge("skein_project_paused", "1 while a trial pauses the project and is within its limits.", "namespace")
	trialStuck    = projectFamilies.gauge("skein_project_trial_stuck", "1 while a trial is stuck, or keeps the project closed beyond its limits.", "namespace")
	trialPhase    = projectFamilies.gauge("skein_project_trial_phase", "1 for the phase of a running trial.", "namespace", "phase")
	trialPause    = projectFamilies.gauge("skein_project_trial_pause_seconds", "Pause of the last trial. Absent during a trial.", "namespace")

	updateEnded     = projectFamilies.gauge("skein_project_update_end_timestamp_seconds", "Unix time at which the last trial or automatic update ended.", "namespace", "verdict")
	updateAvailable = projectFamilies.gauge("skein_project_update_available", "1 if a tag has a newer image. The state is scheduled, installing, waiting, manual, refused, restless or rejected.", "namespace", "image", "state")
	updateInstall   = projectFamilies.gauge("skein_project_update_install_timestamp_seconds", "Earliest Unix time at which the newer image is installed, if that is planned.", "namespace", "image")
	updateOverdue   = projectFamilies.gauge("skein_project_update_check_overdue", "1 if no check of a tag has succeeded for three days.", "namespace", "image")
)

// projects reports the trials and the automatic updates of Compose projects.
type projects struct{ store *state.Store }

func (p projects) collect(out *sink) {
	for _, row := range p.store.List(release.KindHistory, "", "") {
		if row.Key.Name != release.ProjectHistory {
			continue
		}
		if err := p.collectProject(out, row); err != nil {
			out.fail(err)
		}
	}
}

func (p projects) collectProject(out *sink, row *state.Row) error {
	h, err := object.Decode[release.History](row)
	if err != nil {
		return err
	}
	u, err := updatestatus.Read(p.store, h.Namespace)
	if err != nil {
		return err
	}

	now := time.Now()
	out.emit(projectPaused, boolToFloat(updatestatus.PlannedPause(h.Trial, now)), h.Namespace)
	out.emit(trialStuck, boolToFloat(updatestatus.Overdue(h.Trial, now)), h.Namespace)
	if h.Trial.Active() {
		out.emit(trialPhase, 1, h.Namespace, string(h.Trial.Phase))
	} else if h.Trial != nil {
		out.emit(trialPause, updatestatus.Pause(h.Trial).Seconds(), h.Namespace)
	}
	if last := updatestatus.Last(h, u); last != nil {
		out.emit(updateEnded, unixTime(last.Ended), h.Namespace, string(last.Verdict))
	}

	for _, tag := range u.Tags {
		out.emit(updateOverdue, boolToFloat(tag.Overdue(now)), h.Namespace, tag.Reference)
		if tag.Available == nil {
			continue
		}

		out.emit(updateAvailable, 1, h.Namespace, tag.Reference, string(tag.Available.State))
		if at := updatestatus.InstallAt(tag.Available); !at.IsZero() {
			out.emit(updateInstall, unixTime(at), h.Namespace, tag.Reference)
		}
	}
	return nil
}
