package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/volume/backup/hostfiles"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// Cutter takes snapshots of mirrored volumes at a moment that the caller chooses. mirror.Supervisor
// implements it.
type Cutter interface {
	CanSnapshot(id string) bool
	ReadCut(ctx context.Context, ids []string, choose func(mirror.Cut) error, use func([]mirror.View) error) error
}

// Pods are the Pods of this node.
type Pods interface {
	freeze.Pods
	// HasUsers reports whether a Pod uses any of the IDs.
	HasUsers(ids []string) (bool, error)
}

// ProjectConfig configures Projects.
type ProjectConfig struct {
	Backups *Backups
	Store   *replication.Store // has the directory volumes
	Pods    Pods
	Mirrors Cutter
	Paths   *hostfiles.Planner
	// StateDir stores what the last backups have read from directories.
	StateDir string
}

// Projects reads this node's share of the data of Compose projects.
type Projects struct {
	*hostfiles.Planner
	cfg ProjectConfig
}

// NewProjects returns a Projects.
func NewProjects(cfg ProjectConfig) *Projects { return &Projects{Planner: cfg.Paths, cfg: cfg} }

// A Caller is the node that has requested a capture.
type Caller interface {
	// Await reports a step, and waits until the other nodes have reached it too.
	Await(step skeinv1.CaptureStep) error
	// Stored reports the last step.
	Stored(pause time.Duration) error
	// EndArchive follows the blocks of each archive. path is nil for a group of volumes.
	EndArchive(saved *skeinv1.SavedVolume, path *skeinv1.SavedHostPath) error
}

// Capture reads volumes and host paths at one instant, and then appends their archives to w. It reads the
// directories while their Pods run. It then freezes those Pods, buffers what has changed since, and takes
// the snapshots of the mirrored volumes. If that would take too long, it returns backupsource.ErrBusy.
func (p *Projects) Capture(ctx context.Context, start *skeinv1.CaptureProjectStart, w blocks.Writer, caller Caller) error {
	c := &projectCapture{cfg: p.cfg, start: start, w: w, caller: caller, capture: p.cfg.Store.NewCapture(), still: p.cfg.Store.NewCapture()}
	defer c.close()

	err := c.store(ctx)
	c.capture.Close()
	c.still.Close()
	c.saveStates()
	if errors.Is(err, replication.ErrFreeze) {
		return busyError{err}
	}
	if err != nil {
		return explainRead(err)
	}

	if err := caller.Stored(c.pause); err != nil {
		return err
	}
	return c.writeArchives()
}

// A busyError is a backupsource.ErrBusy with the message of its cause.
type busyError struct{ error }

func (busyError) Unwrap() error { return backupsource.ErrBusy }

// A projectCapture is one call to Capture.
type projectCapture struct {
	cfg    ProjectConfig
	start  *skeinv1.CaptureProjectStart
	w      blocks.Writer
	caller Caller

	capture *replication.Capture
	// still has the paths that no Pod writes to. They are read once, and do not prolong the pause.
	still       *replication.Capture
	directories []*liveDirectory
	groups      [][]*projectVolume
	mirrored    []*projectVolume
	paths       []*hostPath

	at       time.Time
	pause    time.Duration
	unfrozen bool
}

func (c *projectCapture) close() {
	for _, p := range c.paths {
		p.source.Close()
	}
}

// store stores the blocks of all files.
func (c *projectCapture) store(ctx context.Context) error {
	if err := c.readVolumes(ctx); err != nil {
		return err
	}
	if err := c.readPaths(ctx); err != nil {
		return err
	}
	if err := c.await(ctx, skeinv1.CaptureStep_CAPTURE_STEP_READ); err != nil {
		return err
	}

	if len(c.mirrored) == 0 {
		return c.reachInstant(ctx, nil)
	}
	choose := func(cut mirror.Cut) error { return c.reachInstant(ctx, cut) }
	return c.storeSnapshots(ctx, choose)
}

// await waits for the other nodes. It returns at the end of a freeze, even if they do not respond.
func (c *projectCapture) await(ctx context.Context, step skeinv1.CaptureStep) error {
	if !c.start.GetJoint() {
		return nil
	}

	reached := make(chan error, 1)
	go func() { reached <- c.caller.Await(step) }()
	select {
	case err := <-reached:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// freezePlan returns the data whose Pods run hooks, and the data whose Pods are frozen.
func (c *projectCapture) freezePlan() freeze.Plan {
	plan := freeze.Plan{Limit: time.Duration(c.start.GetMaxPauseMs()) * time.Millisecond}
	for _, d := range c.directories {
		if d.capture == c.capture {
			plan.Hooked = append(plan.Hooked, d.names...)
			plan.Frozen = append(plan.Frozen, d.names...)
		}
	}
	for _, m := range c.mirrored {
		plan.Hooked = append(plan.Hooked, m.source.GetVolume())
		if c.start.GetFreezeMirrored() {
			plan.Frozen = append(plan.Frozen, m.source.GetVolume())
		}
	}
	return plan
}

// reachInstant runs between the hooks. cut is nil if there are no mirrored volumes.
func (c *projectCapture) reachInstant(ctx context.Context, cut mirror.Cut) error {
	plan := c.freezePlan()
	var last error
	hooks, err := freeze.RunPlan(ctx, c.cfg.Pods, plan, func(freezer replication.Freezer) error {
		switch {
		case freezer == nil && !c.start.GetAllowUnfrozen(): // keeps the error of the attempt with a freeze
		case freezer == nil, len(plan.Frozen) == 0 && !c.start.GetJoint():
			c.unfrozen = freezer == nil
			last = c.finishUnfrozen(ctx, cut)
		default:
			last = c.finishFrozen(ctx, cut, freezer, plan.Limit)
		}
		return last
	})
	if hooks.AfterErr != nil {
		c.cfg.Backups.log.Warn("hook failed after a backup", "data", plan.Hooked, "err", hooks.AfterErr)
	}
	return err
}

func (c *projectCapture) finishUnfrozen(ctx context.Context, cut mirror.Cut) (err error) {
	c.at, err = c.capture.Finish(ctx, nil)
	if err != nil || cut == nil {
		return err
	}
	return cut.Take(ctx)
}

func (c *projectCapture) finishFrozen(ctx context.Context, cut mirror.Cut, freezer replication.Freezer, limit time.Duration) (err error) {
	if cut != nil {
		if err := cut.WriteBack(ctx); err != nil { // leaves little for the pause
			return err
		}
	}
	if err := c.await(ctx, skeinv1.CaptureStep_CAPTURE_STEP_PREPARED); err != nil {
		return err
	}

	pause := func(ctx context.Context, readChanges func(context.Context) error) error {
		if err := c.await(ctx, skeinv1.CaptureStep_CAPTURE_STEP_READY); err != nil {
			return err
		}

		start := time.Now()
		defer func() { c.pause = time.Since(start) }()
		return freezer(ctx, func(ctx context.Context) error { return c.whileFrozen(ctx, cut, readChanges) })
	}
	c.at, err = c.capture.FinishAt(ctx, replication.Instant{Freeze: pause, MaxFreeze: limit, Always: cut != nil || c.start.GetJoint()})
	if errors.Is(err, container.ErrThawed) {
		return fmt.Errorf("%w: the limit of %v was exceeded", replication.ErrFreeze, limit)
	}
	return err
}

func (c *projectCapture) whileFrozen(ctx context.Context, cut mirror.Cut, readChanges func(context.Context) error) error {
	if err := c.await(ctx, skeinv1.CaptureStep_CAPTURE_STEP_FROZEN); err != nil {
		return err
	}
	if err := readChanges(ctx); err != nil {
		return err
	}
	if cut != nil {
		if err := cut.Take(ctx); err != nil {
			return err
		}
	}
	return c.await(ctx, skeinv1.CaptureStep_CAPTURE_STEP_CUT)
}
