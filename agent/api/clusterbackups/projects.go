package clusterbackups

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const busyHint = `a schedule saves it once a day with a longer pause; to avoid any pause, convert it with "skein volume mirror"`

// sendProjects sends the data of the Compose projects. It leaves the claims that it cannot read together
// with the rest of their project to tryClaims. Like the other methods in this
// file but capture, it returns an error only if the receiver fails or the context ends.
func (e *export) sendProjects(ctx context.Context) error {
	plan, err := e.planPaths(ctx, e.inv.paths, e.exclude, false)
	if err != nil {
		return err
	}
	for _, p := range plan.GetOmitted() {
		if err := e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_OmittedPath{OmittedPath: p}}); err != nil {
			return err
		}
	}
	for _, p := range plan.GetMissing() {
		if err := e.sendMissingPath(p); err != nil {
			return err
		}
	}

	for _, u := range unitsOf(e.inv.projects, e.inv.claims, plan.GetPaths()) {
		if err := e.sendUnit(ctx, u); err != nil {
			return err
		}
	}
	return nil
}

func (e *export) sendMissingPath(p *skeinv1.UnsavedHostPath) error {
	return e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_MissingPath{MissingPath: p}})
}

// sendUnit reads a unit at one instant. If that fails, it reads each consistency group by itself.
func (e *export) sendUnit(ctx context.Context, u *unit) error {
	groups := u.groups(e.inv.projects)
	changing := slices.DeleteFunc(slices.Clone(groups), func(g *unit) bool { return !g.changes() })
	isOneGroup := len(changing) <= 1

	instant := &skeinv1.ProjectInstant{}
	pause, cause := e.capture(ctx, u, shortPause, isOneGroup)
	instant.Busy = errors.Is(cause, backupsource.ErrBusy)
	isLong := instant.GetBusy() && e.pauses.allows(u.projects)
	if isLong {
		pause, cause = e.capture(ctx, u, longPause, isOneGroup)
	}
	if err := e.abortPart(ctx); err != nil {
		return err
	}

	if cause == nil {
		instant.PauseMs = pause.Milliseconds()
	}
	if cause != nil && !isOneGroup {
		instant.Split = e.ErrorText(ctx, cause)
	}
	if cause != nil {
		if err := e.sendGroups(ctx, groups, isOneGroup, cause); err != nil {
			return err
		}
	}
	return e.sendInstants(u, instant, isLong)
}

// sendGroups sends the groups with host paths, after their unit has failed with cause. If the unit had only
// one group that changes, another attempt for that group would be the same.
func (e *export) sendGroups(ctx context.Context, groups []*unit, isOneGroup bool, cause error) error {
	for _, g := range groups {
		if len(g.paths) == 0 {
			continue
		}

		failure := cause
		isRepetition := isOneGroup && g.changes() && errors.Is(cause, backupsource.ErrBusy)
		if !isRepetition {
			_, failure = e.capture(ctx, g, shortPause, true)
		}
		if err := e.abortPart(ctx); err != nil {
			return err
		}
		if failure == nil {
			continue
		}
		if err := e.giveUp(ctx, g, failure); err != nil {
			return err
		}
	}
	return nil
}

// giveUp reports the paths of a consistency group as missing. Its claims are then read without them.
func (e *export) giveUp(ctx context.Context, g *unit, cause error) error {
	_, _, info := e.Explain(ctx, cause)
	hint := info.GetHint()
	if errors.Is(cause, backupsource.ErrBusy) {
		hint = busyHint
	}

	for _, planned := range g.paths {
		if e.inv.savedPaths[planned] {
			continue
		}
		p := planned.GetPath()
		missing := &skeinv1.UnsavedHostPath{Node: p.GetNode(), Path: p.GetPath(), Uses: p.GetUses(), Reason: e.ErrorText(ctx, cause), Hint: hint}
		if err := e.sendMissingPath(missing); err != nil {
			return err
		}
	}
	return nil
}

// sendInstants describes how each project of a unit was read. isLong means that it had the long pause.
func (e *export) sendInstants(u *unit, instant *skeinv1.ProjectInstant, isLong bool) error {
	if instant.GetBusy() {
		instant.NextLongPauseUnix = e.pauses.next(u.projects, isLong)
	}
	for _, name := range u.projects {
		instant.Namespace = name
		if err := e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Instant{Instant: instant}}); err != nil {
			return err
		}
	}
	return nil
}

// capture sends the data of a unit that has not been sent yet, and returns for how long Pods were frozen.
func (e *export) capture(ctx context.Context, u *unit, limit time.Duration, allowUnfrozen bool) (pause time.Duration, _ error) {
	if err := e.abortPart(ctx); err != nil {
		return 0, err
	}
	c := volumes.Capture{Key: e.key, MaxPause: limit, AllowUnfrozen: allowUnfrozen}
	c.Paths = slices.DeleteFunc(slices.Clone(u.paths), func(p *skeinv1.PlannedHostPath) bool { return e.inv.savedPaths[p] })
	if err := e.checkPaths(c.Paths); err != nil {
		return 0, err
	}
	reads, err := e.planReads(ctx, u.claims)
	if err != nil {
		return 0, err
	}
	for _, read := range reads {
		c.Groups = append(c.Groups, read.Group)
	}
	if len(c.Groups)+len(c.Paths) == 0 {
		return 0, nil
	}

	ctx, meter := backupsource.WithMeter(ctx)
	ahead := e.newSink(meter)
	err = e.Projects.CaptureProject(ctx, c, ahead, func(archives []volumes.Archive, took time.Duration) error {
		pause = took
		if err := ahead.Flush(); err != nil {
			return err
		}
		if err := e.checkPaths(c.Paths); err != nil {
			return err
		}
		return e.sendArchives(archives, reads, meter)
	})
	return pause, cmp.Or(ahead.Flush(), err) // e.known has these blocks, so later parts omit them
}

// planReads omits the claims that are read from the snapshots of a trial, which are from one instant already.
func (e *export) planReads(ctx context.Context, claims []*corev1.PersistentVolumeClaim) (reads []*groupRead, _ error) {
	for _, claim := range claims {
		if e.inv.saved[object.KeyOf(claim)] {
			continue
		}
		if problem := e.checkVolume(claim, e.VolumeOf(claim.Namespace, claim.Name)); problem != nil {
			return nil, refuse(problem.GetHint(), "%s", problem.GetReason())
		}

		read, err := e.planRead(ctx, e.inv, claim, e.notify)
		if err != nil {
			return nil, err
		}
		if read.Members == nil {
			reads = append(reads, read)
		}
	}
	return reads, nil
}

func (e *export) sendArchives(archives []volumes.Archive, reads []*groupRead, meter *backupsource.Meter) error {
	for _, a := range archives {
		var err error
		if a.Path != nil {
			err = e.sendPath(a, meter)
		} else {
			i := slices.IndexFunc(reads, func(r *groupRead) bool { return r.Namespace == a.Group.Namespace && r.Claim == a.Group.Claim })
			err = e.sendRead(reads[i], meter, func(sink blocks.Sink) (*skeinv1.SavedVolume, error) {
				saved, _, err := a.Write(sink)
				return saved, err
			})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (e *export) sendPath(a volumes.Archive, meter *backupsource.Meter) error {
	part := &skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_HOST_PATH}
	err := e.sendPart(part, meter, func(sink blocks.Sink, end *skeinv1.ExportPartEnd) error {
		saved, read, err := a.Write(sink)
		end.Unfrozen = saved.GetUnfrozen()
		end.Path = proto.CloneOf(a.Path.GetPath())
		end.Path.Bytes = read.GetBytes()
		end.Path.Skipped = read.GetSkipped()
		return err
	})
	e.inv.savedPaths[a.Path] = err == nil
	return err
}

// checkPaths returns an error if a trial may have changed one of the paths. Only its second run writes to
// them, because the first has an overlay.
func (e *export) checkPaths(paths []*skeinv1.PlannedHostPath) error {
	for _, p := range paths {
		for _, use := range p.GetPath().GetUses() {
			if use.GetReadOnly() {
				continue
			}
			if missing := e.inv.withheldProjects[use.GetNamespace()]; missing != nil {
				return refuse(missing.GetHint(), "%s", missing.GetReason())
			}

			h, err := object.ReadHistory(e.Cfg.Consensus.Store(), object.ProjectHistoryKey(use.GetNamespace()))
			if err != nil {
				return err
			}
			if h.Trial.Repeated() && e.inv.precedes(h) {
				return refuse("try again", "a trial has changed the data during the backup")
			}
		}
	}
	return nil
}
