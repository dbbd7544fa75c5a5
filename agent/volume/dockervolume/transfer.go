package dockervolume

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// A transfer is one step on the volumes of a project.
type transfer struct {
	*Service
	project  *dockerproject.Project
	progress Progress
	copied   int64 // the bytes of the finished copies
}

func (t *transfer) do(ctx context.Context, step dockerproject.Step, v dockerproject.Volume) error {
	d, err := t.directoryOf(t.project, v)
	if err != nil {
		return err
	}
	if v.Copied {
		d.copier = t.finishCopy
	}

	switch step {
	case dockerproject.CopyAhead:
		return t.copyAhead(ctx, d)
	case dockerproject.Take:
		return t.take(ctx, d, v)
	case dockerproject.Give:
		return t.give(ctx, d, v)
	default:
		return t.release(d)
	}
}

func (t *transfer) copyAhead(ctx context.Context, d *directory) error {
	switch {
	case d.copier == nil:
		return nil
	case t.project.Phase.Inward():
		return t.beginCopy(ctx, d.docker, d.incoming)
	default:
		return t.beginCopy(ctx, d.own, d.outgoing())
	}
}

func (t *transfer) take(ctx context.Context, d *directory, v dockerproject.Volume) error {
	t.copies.drop(d.outgoing())
	if t.project.SkeinRan && !exists(d.own) && !exists(d.given()) { // the claim has got another volume
		return removeAll(d.outgoing())
	}
	lost := t.project.SkeinRan && !exists(d.own) && d.wasDeleted()

	var err error
	if v.Shared != "" {
		err = mkdirAll(filepath.Dir(d.own))
		if err == nil {
			err = d.take(ctx)
		}
	} else {
		err = t.cfg.Store.Admit(v.ID, func() error { return d.take(ctx) })
	}

	// The project's other volumes must not wait for this one. No container can mount it.
	switch {
	case lost && errors.Is(err, errDeleted):
		t.progress.Notice(fmt.Sprintf("volume %s has no data, because %s was deleted; restore it from a backup", v.Title(), v.Path))
		return nil
	case lost && err == nil:
		t.progress.Notice(fmt.Sprintf("volume %s lacks anything that Docker has written, because %s was deleted", v.Title(), v.Path))
	}
	return err
}

// isUnused reports whether skein has only a copy, to which no Pod has written.
func (t *transfer) isUnused(d *directory) bool {
	return d.copier != nil && !t.project.SkeinRan && exists(d.docker) && !isEmpty(d.docker)
}

func (t *transfer) give(ctx context.Context, d *directory, v dockerproject.Volume) error {
	if t.isUnused(d) {
		return nil
	}
	hadData := exists(d.own)

	var err error
	switch {
	case !t.project.SkeinRan:
		err = d.give(ctx)
	case v.Shared != "":
		err = t.giveShared(ctx, d, v)
	default:
		err = t.giveClaim(ctx, d, v)
	}

	if err == nil && hadData && exists(d.aside) {
		t.progress.Notice("the previous data of " + d.docker + " is kept in " + d.aside)
	}
	return err
}

// giveOwned is directory.give for data that skein must have had.
func giveOwned(ctx context.Context, d *directory) error {
	if !exists(d.own) && !exists(d.given()) {
		return fmt.Errorf("%s does not exist", d.own)
	}
	return d.give(ctx)
}

func (t *transfer) giveClaim(ctx context.Context, d *directory, v dockerproject.Volume) error {
	assignment, err := object.VolumeAssignmentOf(t.cfg.Replica.Store(), t.cfg.Node)
	if err != nil {
		return err
	}

	assigned := assignment.Volumes[v.ID]
	if directoryOfClaim(assignment, t.project.Namespace, v.Claim) != v.ID || assigned.Move != nil {
		return errors.New("it was replaced, converted or moved to another node meanwhile")
	}
	return t.cfg.Store.Surrender(ctx, v.ID, assigned.Generation, func() error { return giveOwned(ctx, d) })
}

func (t *transfer) giveShared(ctx context.Context, d *directory, v dockerproject.Volume) error {
	projects, err := object.DockerProjects(t.cfg.Replica.Store())
	if err != nil {
		return err
	}

	for _, other := range projects {
		shares := slices.ContainsFunc(other.Volumes, func(o dockerproject.Volume) bool { return o.Shared == v.Shared })
		if shares && other.Node == t.cfg.Node && other.Phase.HasViews() {
			return fmt.Errorf("project %s shares it, and stays in skein", other.Namespace)
		}
	}
	return giveOwned(ctx, d)
}

func (t *transfer) release(d *directory) error {
	t.copies.drop(d.incoming)
	t.copies.drop(d.outgoing())
	if exists(d.own) && !t.isUnused(d) {
		return fmt.Errorf("its data is still in %s", d.own)
	}

	if err := d.clean(); err != nil {
		return err
	}
	return os.RemoveAll(filepath.Dir(d.own))
}
