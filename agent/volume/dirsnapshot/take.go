package dirsnapshot

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/volume/freeze"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// Take stores directories at one instant. It calls await at each step of a joint snapshot.
func (s *Service) Take(
	ctx context.Context, start *skeinv1.DirectorySnapshotStart, await func(context.Context, skeinv1.CaptureStep) error,
) (*skeinv1.TakenDirectories, error) {
	set := start.GetSet()
	leave, err := s.enter(ctx, set.GetNamespace())
	if err != nil {
		return nil, err
	}
	defer leave()
	s.closeSession(set.GetNamespace())

	// The nodes of a joint snapshot must all repeat it, because they share one instant.
	c := s.records.read()
	if taken := c.snapshot(start.GetId()); taken != nil && (!start.GetJoint() || c.isProtected(taken)) {
		return taken.results(), nil
	}
	if !start.GetJoint() {
		await = func(context.Context, skeinv1.CaptureStep) error { return nil }
	}

	dirs, err := s.locate(set)
	if err != nil {
		return nil, err
	}
	t := &taking{job: s.newJob(ctx, set.GetNamespace()), start: start, await: await}
	defer t.close()
	t.verifies = start.GetVerify()
	for _, d := range dirs {
		if d.Problem == "" && d.same == nil {
			t.add(d)
		}
	}

	taken, err := t.run(dirs)
	if err != nil {
		t.keepProgress()
		s.continueLater(set)
		return nil, err
	}
	s.noteResults(set, taken.results().GetDirectories())
	return taken.results(), nil
}

// A taking is one call to Take.
type taking struct {
	*job
	start *skeinv1.DirectorySnapshotStart
	await func(context.Context, skeinv1.CaptureStep) error
}

func (t *taking) run(dirs []*directory) (*snapshot, error) {
	var ids []string
	for _, r := range t.readers {
		ids = append(ids, r.ids()...)
	}
	checkReverts := t.WatchReverts(ids)
	if err := checkReverts(); err != nil {
		return nil, err
	}

	for _, r := range t.readers {
		if err := r.read(); err != nil {
			return nil, err
		}
	}
	if err := t.reachInstant(dirs); err != nil {
		return nil, err
	}
	if err := errors.Join(t.finish(), checkReverts()); err != nil {
		return nil, err
	}
	t.capture.Close()

	for _, r := range t.readers {
		if err := r.save(); err != nil {
			return nil, err
		}
	}
	return t.record(dirs)
}

func (t *taking) record(dirs []*directory) (*snapshot, error) {
	taken := &snapshot{ID: t.start.GetId(), Namespace: t.namespace}
	hasData := false
	for _, d := range dirs {
		m := t.outcome(d)
		taken.Members = append(taken.Members, m)
		hasData = hasData || m.isSaved()
	}

	err := t.records.update(func(c *catalog) {
		t.recordBases(c)
		c.removeSnapshots(func(s *snapshot) bool { return s.ID == taken.ID })
		if taken.ID != "" && hasData {
			c.Snapshots = append(c.Snapshots, taken)
		}
	})
	if isNoSpace(err) && !hasData { // a full disk blocks no update
		return taken, nil
	}
	return taken, err
}

// reachInstant reads what has changed since the first pass.
func (t *taking) reachInstant(dirs []*directory) error {
	if t.start.GetId() == "" {
		return nil
	}
	if err := t.await(t.ctx, skeinv1.CaptureStep_CAPTURE_STEP_READ); err != nil {
		return err
	}

	if t.start.GetStopped() || t.capture.Len() == 0 {
		if err := t.await(t.ctx, skeinv1.CaptureStep_CAPTURE_STEP_READY); err != nil {
			return err
		}
		return t.await(t.ctx, skeinv1.CaptureStep_CAPTURE_STEP_CUT)
	}

	plan := t.freezePlan(dirs)
	var last error
	hooks, err := freeze.RunPlan(t.ctx, t.cfg.Node(), plan, func(freezer replication.Freezer) error {
		// A hook may prepare a dump, but a revert also writes the files beside that. They need the freeze.
		if freezer != nil {
			last = t.finishFrozen(freezer, plan.Limit)
		}
		return last
	})
	if hooks.AfterErr != nil {
		t.cfg.Logger.Warn("hook failed after a snapshot", "data", plan.Hooked, "err", hooks.AfterErr)
	}
	return err
}

func (t *taking) freezePlan(dirs []*directory) freeze.Plan {
	plan := freeze.Plan{Limit: time.Duration(t.start.GetMaxPauseMs()) * time.Millisecond}
	if plan.Limit <= 0 {
		plan.Limit = replication.DefaultMaxFreeze
	}

	for _, d := range dirs {
		isRead := func(r *reader) bool { return r.present != nil && (r.directory == d || r.directory == d.same) }
		if find(t.readers, isRead) == nil {
			continue
		}
		plan.Frozen = append(plan.Frozen, d.ids()...)
		if !d.noHooks {
			plan.Hooked = append(plan.Hooked, d.ids()...)
		}
	}
	return plan
}

func (t *taking) finishFrozen(freezer replication.Freezer, limit time.Duration) error {
	pause := func(ctx context.Context, readChanges func(context.Context) error) error {
		if err := t.await(ctx, skeinv1.CaptureStep_CAPTURE_STEP_READY); err != nil {
			return err
		}
		return freezer(ctx, func(ctx context.Context) error {
			if err := readChanges(ctx); err != nil {
				return err
			}
			return t.await(ctx, skeinv1.CaptureStep_CAPTURE_STEP_CUT)
		})
	}

	_, err := t.capture.FinishAt(t.ctx, replication.Instant{Freeze: pause, MaxFreeze: limit, Always: t.start.GetJoint()})
	if errors.Is(err, container.ErrThawed) {
		return fmt.Errorf("%w: the limit of %v was exceeded", replication.ErrFreeze, limit)
	}
	return err
}
