package dashboard

import (
	"context"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/releaseplan"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type projectDetails struct {
	*project
	Actions   []action
	Incident  *incident
	Updates   []*skeinv1.UpdateInfo
	Undo      string // one that is in progress or has recently failed
	Trial     string // one that has ended without a release
	Releases  []releaseRow
	Volumes   *volumeList
	Snapshots *snapshotList
	Backups   *backupList
	Events    *eventList
}

type releaseRow struct {
	*skeinv1.ReleaseInfo
	Applied, DataKept time.Time
	ShortHash         string
	Tone              tone
	NewImages         []string // those that the release before did not have
	Activity          string   // empty unless it is running
	Log               []string // of the service that has failed its trial
	Unsaved           []string // describes the directories that cannot return to its data
	Actions           []action
}

var outcomeTones = map[release.Outcome]tone{
	release.Succeeded: good, release.Failed: bad, release.RolledBack: warning, release.Interrupted: warning,
	release.InProgress: busy, release.RollingOut: busy, release.Replaced: neutral,
}

func (s *server) projectPage(ctx context.Context, v *view) (any, error) {
	v.Namespace = backend.NamespaceOrDefault(v.Namespace)
	listed, err := s.rollouts.ListReleases(ctx, &skeinv1.ListReleasesRequest{Namespace: v.Namespace})
	if err != nil {
		return nil, err
	}
	p, err := s.project(ctx, v)
	if err != nil {
		return nil, err
	}

	v.Title = p.Name
	d := &projectDetails{project: p, Updates: listed.GetUpdates(), Undo: listed.GetUndo()}
	d.Events = s.events(ctx, v, eventQuery{limit: overviewEvents, fold: true})
	d.Releases = releaseRows(listed.GetReleases())
	d.Volumes = s.volumes(ctx, v, p.Name, s.claimNames(ctx, p.Name))
	s.addActions(ctx, d)
	s.addProgress(ctx, d, listed)

	usage := s.podUsage(ctx, v)
	for _, a := range p.Services {
		a.Usage = usage.sum(a.pods...)
	}
	d.Snapshots, err = s.projectSnapshots(ctx, p.Name, d.Volumes)
	if err != nil {
		return nil, err
	}
	d.Backups, err = s.projectBackups(ctx, p)
	if err != nil {
		return nil, err
	}
	d.Incident, err = s.lastIncident(ctx, p.Name)
	return d, err
}

// project returns the project in the namespace of v.
func (s *server) project(ctx context.Context, v *view) (*project, error) {
	all, err := s.applications(ctx, v.Namespace)
	if err != nil {
		return nil, err
	}
	status, err := s.status(ctx)
	if err != nil {
		return nil, err
	}

	p := &project{Name: v.Namespace, Services: slices.DeleteFunc(all, func(a *application) bool { return !s.inProject(ctx, a) })}
	if err := s.describeProject(ctx, v, p, status); err != nil {
		return nil, err
	}
	if len(p.Services) == 0 && p.Release == 0 {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, "", "project %q not found", p.Name)
	}
	return p, nil
}

// releaseRows converts releases, which are sorted newest first.
func releaseRows(releases []*skeinv1.ReleaseInfo) []releaseRow {
	rows := make([]releaseRow, len(releases))
	var before []string
	for i, info := range slices.Backward(releases) {
		hash := info.GetCommit().GetHash()
		rows[i] = releaseRow{
			ReleaseInfo: info, Applied: time.Unix(info.GetAt(), 0), DataKept: unixTime(info.GetDataUntil()).UTC(), ShortHash: hash[:min(len(hash), 8)],
			Tone: outcomeTones[release.Outcome(info.GetOutcome())], Unsaved: releaseplan.DirectoryWarnings(info.GetDirectoryProblems()),
		}

		var images []string
		for _, image := range info.GetImages() {
			name := shortImage(image.GetReference()) + " " + kind.ShortDigest(image.GetDigest())
			if !slices.Contains(before, name) && !slices.Contains(images, name) {
				rows[i].NewImages = append(rows[i].NewImages, name)
			}
			images = append(images, name)
		}
		before = images
	}
	return rows
}

// addProgress adds the state of the running release and of the last trial to the history.
func (s *server) addProgress(ctx context.Context, d *projectDetails, listed *skeinv1.ListReleasesResponse) {
	h := d.history
	running := h.Trial.Active() || h.RunOf(h.Head()).Active()
	if running && len(d.Releases) > 0 {
		d.Releases[0].Activity = d.Health.Why
	}

	if h.Trial == nil {
		return
	}
	if h.Trial.Number == 0 && h.Trial.Previous == d.Release {
		d.Trial = listed.GetTrial()
	}
	for i := range d.Releases {
		if d.Releases[i].GetNumber() == h.Trial.Number && s.Backend.ReadsLogs(ctx, d.Name) {
			d.Releases[i].Log = h.Trial.Log
		}
	}
}
