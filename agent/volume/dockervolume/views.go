package dockervolume

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/dockervolume/view"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
)

const (
	// syncTimeout is how long a restarted node waits for a leader before it trusts the saved records.
	syncTimeout = 3 * time.Second
	// resync is how soon a view returns that something has unmounted.
	resync = 10 * time.Second
	// reportTimeout limits a report to the leader.
	reportTimeout = 5 * time.Second
)

// Run maintains the views, and reports the places of the volumes, until ctx is done.
func (s *Service) Run(ctx context.Context) error {
	if s.cfg.Store == nil || s.cfg.Views == nil {
		return nil
	}
	rows := s.cfg.Replica.Store().Changed(
		state.Selector{Kind: object.KindDockerProject}, state.Selector{Kind: object.KindVolumeAssignment}, state.Selector{Kind: object.KindProjectPlacement})
	defer rows.Close()

	select {
	case <-s.cfg.Replica.SyncedC():
	case <-time.After(syncTimeout):
	case <-ctx.Done():
		return nil
	}

	readers := &readerCheck{list: s.cfg.Readers, settled: map[string]os.FileInfo{}}
	for failing := false; ; {
		reports, err := s.syncViews()
		if err != nil && !failing {
			s.log.Warn("cannot update the views of Docker's volumes", "err", err)
		}
		failing = err != nil
		for i, r := range reports {
			reports[i].places = append(r.places, readers.outdated(ctx, r.project)...)
		}
		s.send(ctx, reports)

		var timer <-chan time.Time
		if len(reports) > 0 || failing {
			timer = time.After(resync)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-rows.C():
		case <-s.syncC:
		case <-timer:
		}
	}
}

// A report has the places of a project's volumes.
type report struct {
	project *dockerproject.Project
	places  []dockerproject.Place // not nil
}

func (s *Service) send(ctx context.Context, reports []report) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	for _, r := range reports {
		if !slices.Equal(r.places, r.project.Status.Places) {
			_ = s.cfg.Report(ctx, r.project.Namespace, &dockerproject.Status{Places: r.places}) // the next sync repeats it
		}
	}
}

// syncViews gives the host the views that the records require. It fails only if a view may remain that should
// not, and reports any other problem in its result.
func (s *Service) syncViews() ([]report, error) {
	if s.cfg.Store == nil || s.cfg.Views == nil {
		return nil, nil
	}
	s.viewsMu.Lock()
	defer s.viewsMu.Unlock()

	projects, err := object.DockerProjects(s.cfg.Replica.Store())
	if err != nil {
		return nil, err
	}
	projects = slices.DeleteFunc(projects, func(p *dockerproject.Project) bool { return p.Node != s.cfg.Node })
	assignment, err := object.VolumeAssignmentOf(s.cfg.Replica.Store(), s.cfg.Node)
	if err != nil {
		return nil, err
	}

	placements, err := object.PlacementsOn(s.cfg.Replica.Store(), s.cfg.Node)
	if err != nil {
		return nil, err
	}

	pass := &viewPass{Service: s, assignment: assignment, placements: placements, shown: map[string]bool{}, listed: map[string]bool{}}
	var reports []report
	for _, p := range projects {
		hasWork := p.Phase != dockerproject.Returned && len(p.Volumes) > 0
		if hasWork || len(p.Status.Places) > 0 {
			reports = append(reports, report{project: p, places: pass.sync(p)})
		}
	}
	return reports, pass.removeOthers()
}

// A viewPass is one run of syncViews.
type viewPass struct {
	*Service
	assignment *storage.VolumeAssignment
	placements []*placement.ProjectPlacement
	// listed has the paths of all volumes in the records, and shown those that should have a view.
	listed, shown map[string]bool
}

func (pass *viewPass) sync(p *dockerproject.Project) []dockerproject.Place {
	places := []dockerproject.Place{}
	for _, v := range p.Volumes {
		pass.listed[v.Path] = true
		place := dockerproject.Place{Volume: v.Title()}
		if v.View && p.Phase.HasViews() {
			if err := pass.show(p, v); err != nil {
				place.Hidden = err.Error()
			}
		}

		isMoving := v.IsLocal() && p.Phase.Moving()
		if isMoving {
			if d, err := pass.directoryOf(p, v); err == nil { // the step reports the error
				place.At = d.place()
			}
		}
		if isMoving || place.Hidden != "" {
			places = append(places, place)
		}
	}
	return places
}

func (pass *viewPass) show(p *dockerproject.Project, v dockerproject.Volume) error {
	// The views would keep a purge of Docker from deleting the rest of its directory.
	hasDocker := exists(filepath.Join(p.EngineRoot, "containers")) && exists(filepath.Join(p.EngineRoot, "volumes"))
	if !hasDocker && !pass.isReadInSkein(v) {
		return nil
	}

	source := v.Shared
	if source == "" {
		id := pass.volumeOf(p, v)
		if id == "" {
			return fmt.Errorf("it is not a directory on node %s", pass.cfg.Node)
		}
		source = pass.cfg.Store.DataPath(id)
	}
	if !exists(source) {
		return fmt.Errorf("%s does not exist", source)
	}

	pass.shown[v.Path] = true
	aside := asideName(v.Path, pass.cfg.Now().UTC().Format("20060102-150405"))
	return pass.cfg.Views.Show(view.View{Cluster: pass.cfg.Cluster(), Source: source, Path: v.Path}, aside)
}

// isReadInSkein reports whether a project depends on a view, even on a server without Docker.
func (pass *viewPass) isReadInSkein(v dockerproject.Volume) bool {
	return slices.ContainsFunc(pass.placements, func(p *placement.ProjectPlacement) bool { return p.Spec.SharesVolumeAt(v.Path) })
}

// CheckMount refuses a host path in a view that does not show its volume, as while that is being restored.
// The container would start on an empty directory.
func (s *Service) CheckMount(path string) error {
	projects, err := object.DockerProjects(s.cfg.Replica.Store())
	if err != nil {
		return err
	}

	for _, p := range projects {
		for _, v := range p.Volumes {
			if p.Node == s.cfg.Node && v.View && inplace.Within(path, v.Path) {
				return s.checkView(p.Namespace, v)
			}
		}
	}
	return nil
}

func (s *Service) checkView(namespace string, v dockerproject.Volume) error {
	reports, _ := s.syncViews() // Run logs the error
	for _, r := range reports {
		for _, place := range r.places {
			if r.project.Namespace == namespace && place.Volume == v.Title() && place.Hidden != "" {
				return fmt.Errorf("%s does not show the data of volume %s/%s: %s", v.Path, namespace, v.Title(), place.Hidden)
			}
		}
	}
	return nil
}

// volumeOf returns the directory volume of a claim, or "". The assignment may not have a volume yet that the
// node has just taken, and a Pod of another project may be about to mount its view.
func (pass *viewPass) volumeOf(p *dockerproject.Project, v dockerproject.Volume) string {
	_, isDeleted := pass.assignment.Deleted[v.ID]
	if p.Phase == dockerproject.InStarting && v.ID != "" && !isDeleted {
		return v.ID
	}
	return directoryOfClaim(pass.assignment, p.Namespace, v.Claim)
}

// removeOthers keeps the views of an earlier cluster on this host. Its volumes outlive it, and the user's
// backups may still read them.
func (pass *viewPass) removeOthers() error {
	existing, err := pass.cfg.Views.List()
	for _, v := range existing {
		isInherited := v.Cluster != pass.cfg.Cluster() && !pass.listed[v.Path] && exists(v.Source)
		if !pass.shown[v.Path] && !isInherited {
			err = errors.Join(err, pass.cfg.Views.Remove(v))
		}
	}
	return err
}

// directoryOfClaim returns the ID of a claim's volume if that is a directory on the node, and otherwise "".
func directoryOfClaim(assignment *storage.VolumeAssignment, namespace, claim string) string {
	var found []string
	for id, v := range assignment.Volumes {
		_, isDeleted := assignment.Deleted[id]
		if v.Claim == namespace+"/"+claim && v.Owner == "" && !isDeleted {
			found = append(found, id)
		}
	}

	if len(found) != 1 {
		return ""
	}
	return found[0]
}
