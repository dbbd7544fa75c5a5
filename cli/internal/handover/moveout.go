package handover

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/volumesource"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// Out moves projects whose containers Docker has created, or continues their move. If Docker cannot take
// over, skein resumes them, and the error has the code clierr.ExitRolledBack.
//
// Volume.Imported means that the claim has the newest data. It is false from when Docker may start.
func (m *Move) Out(ctx context.Context) error {
	if err := m.Cluster.Record(ctx, m.Group...); err != nil {
		return m.unfinished(ctx, err)
	}

	for {
		var err error
		switch m.phase() {
		case dockerproject.OutPreparing:
			err = m.advance(ctx, m.transfer(ctx, dockerproject.CopyAhead), dockerproject.OutStopping)
		case dockerproject.OutStopping:
			err = m.advance(ctx, m.stopPods(ctx), dockerproject.OutWriting)
		case dockerproject.OutWriting:
			err = m.writeOut(ctx)
		case dockerproject.OutStarting:
			err = m.startOut(ctx)
		case dockerproject.OutFinishing:
			err = m.finishOut(ctx)
		case dockerproject.OutResuming:
			err = m.resume(ctx)
		case dockerproject.Returned:
			return nil
		default:
			return &clierr.Failure{
				Message: fmt.Sprintf("the move has failed, so skein takes %s back: %s", m.Subject(), m.Group[0].Reason),
				Hint:    `after fixing the cause, run "` + m.Group[0].Command + `"`, Code: clierr.ExitRolledBack,
			}
		}
		if err != nil {
			return m.unfinished(ctx, err)
		}
	}
}

// unfinished explains a move that has neither ended nor been undone.
func (m *Move) unfinished(ctx context.Context, err error) error {
	f := &clierr.Failure{
		Message: fmt.Sprintf("the move of %s is unfinished, and may have left it stopped: %s", m.Subject(), clierr.From(err).Message),
		Hint:    `to continue, run "` + m.Group[0].Command + `"`, Code: clierr.ExitNotConverged,
	}
	if ctx.Err() != nil {
		f.Message = fmt.Sprintf("the move of %s was interrupted, and may have left it stopped", m.Subject())
		f.Code = clierr.ExitCanceled
	}
	return f
}

// advance enters the next phase if a step has succeeded, and begins to resume if it has failed.
func (m *Move) advance(ctx context.Context, failure error, next dockerproject.Phase) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if failure != nil {
		return m.enter(ctx, dockerproject.OutResuming, func(p *dockerproject.Project) { p.Reason = clierr.From(failure).Message })
	}

	return m.enter(ctx, next, func(p *dockerproject.Project) {
		for i := range p.Volumes {
			p.Volumes[i].Imported = p.Volumes[i].Imported && next != dockerproject.OutStarting
		}
	})
}

func (m *Move) writeOut(ctx context.Context) error {
	failure := m.exportLayers(ctx)
	if failure == nil {
		failure = m.writeVolumes(ctx)
	}
	if failure != nil && ctx.Err() == nil {
		// Free the space first, because the journal may be on the same disk.
		if err := m.swap().Undo(); err != nil {
			return errors.Join(failure, err)
		}
	}
	if failure == nil {
		m.fingerprintVolumes(ctx)
	}
	return m.advance(ctx, failure, dockerproject.OutStarting)
}

func (m *Move) fingerprintVolumes(ctx context.Context) {
	m.written = map[string]string{}
	for _, p := range m.Group {
		for _, v := range p.Volumes {
			if v.IsLocal() {
				continue
			}
			if fingerprint, err := volumesource.Fingerprint(ctx, v.Path); err == nil {
				m.written[v.Path] = fingerprint
			}
		}
	}
}

// isUnchanged reports whether a volume is known to be as this command has written it. Its claim then needs
// neither the time nor the room for another copy, and keeps its snapshots.
func (m *Move) isUnchanged(ctx context.Context, v dockerproject.Volume) bool {
	before, known := m.written[v.Path]
	if !known {
		return false
	}
	now, err := volumesource.Fingerprint(ctx, v.Path)
	return err == nil && now == before
}

func (m *Move) startOut(ctx context.Context) error {
	m.Printf("starting %s in Docker", m.Subject())
	failure := m.checkWritten(ctx)
	if failure == nil {
		failure = m.startContainers(ctx)
	}
	if failure == nil {
		m.Printf("checking that the containers stay up")
		failure = m.Check(ctx, m.containers())
	}

	// Docker must still own the projects during this stop, or the node would end it with less care.
	if failure != nil && ctx.Err() == nil {
		m.Printf("stopping %s in Docker, because the start has failed: %v", m.Subject(), failure)
		if err := m.stopDocker(ctx); err != nil {
			return err
		}
	}
	return m.advance(ctx, failure, dockerproject.OutFinishing)
}

// checkWritten keeps a continued move from starting a service on an empty volume, and calling that a success.
func (m *Move) checkWritten(ctx context.Context) error {
	isLost := func(v dockerproject.Volume) bool { return !v.IsLocal() && m.wasDeleted(v) }
	for _, p := range m.Group {
		if i := slices.IndexFunc(p.Volumes, isLost); i >= 0 {
			return fmt.Errorf("the data of volume %s/%s was deleted from %s", p.Namespace, p.Volumes[i].Claim, p.Volumes[i].Path)
		}
	}
	return m.transfer(ctx, dockerproject.Give)
}

// wasDeleted reports whether the data that the move has written for a volume is gone. Docker deletes the swap's
// marker with a volume, and may then create an empty one under the same name.
func (m *Move) wasDeleted(v dockerproject.Volume) bool {
	if _, err := os.Lstat(v.Path); errors.Is(err, fs.ErrNotExist) {
		return true
	}
	return v.Name != "" && !m.swap().IsStaged(v.Path)
}

func (m *Move) stopDocker(ctx context.Context) error {
	var all []dockerengine.Container
	for _, p := range m.Group {
		containers, err := m.Engine.ProjectContainers(ctx, p.Name)
		if err != nil {
			return err
		}
		all = slices.Concat(all, containers)
	}

	if err := m.DisableRestarts(ctx, all); err != nil {
		return err
	}
	_, err := m.Stop(ctx, all)
	return err
}

func (m *Move) finishOut(ctx context.Context) error {
	if err := m.release(ctx); err != nil {
		return err
	}
	return m.enter(ctx, dockerproject.Returned, nil)
}

// resume takes what Docker has written, and gives the host's paths their former contents. A path that kept
// the data would look alive, and the next apply would take it for an edit.
func (m *Move) resume(ctx context.Context) error {
	if err := m.takeLayersBack(ctx); err != nil {
		return err
	}
	if err := m.transfer(ctx, dockerproject.Take); err != nil {
		return err
	}
	for _, p := range m.Group {
		for i := range p.Volumes {
			if err := m.takeBack(ctx, p, i); err != nil {
				return err
			}
		}
	}

	if err := m.swap().Undo(); err != nil {
		return err
	}
	return m.enter(ctx, dockerproject.Moved, nil)
}

func (m *Move) takeBack(ctx context.Context, p *dockerproject.Project, i int) error {
	v := p.Volumes[i]
	if v.Imported {
		return nil
	}

	switch {
	case v.IsLocal():
	case m.wasDeleted(v):
		m.Session.Warn([]string{fmt.Sprintf("volume %s/%s lacks anything that Docker has written, because %s was deleted", p.Namespace, v.Claim, v.Path)})
	case m.isUnchanged(ctx, v):
	default:
		if err := m.readBack(ctx, p.Namespace, v); err != nil {
			return err
		}
	}

	p.Volumes[i].Imported = true
	return m.Cluster.Record(ctx, m.Group...)
}

func (m *Move) readBack(ctx context.Context, namespace string, v dockerproject.Volume) error {
	m.Printf("taking volume %s/%s back from Docker", namespace, v.Claim)
	report, erase := m.progress("reading")
	defer erase()

	if err := m.Cluster.ReplaceVolume(ctx, namespace, v, report); err != nil {
		return fmt.Errorf("the newest data is in %s, and cannot be read into volume %s: %s", v.Path, v.Claim, clierr.From(err).Message)
	}
	return nil
}
