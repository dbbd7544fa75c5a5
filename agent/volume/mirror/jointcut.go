package mirror

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// joinTimeout is how long a node waits for the hooks or the flushes of the other nodes. Its own
// applications are between their hooks meanwhile.
const joinTimeout = time.Minute

// takeJointSnapshot is like takeSnapshot for a cut in which other nodes take part. It succeeds only
// if the volumes were paused from before the last node reached storage.CutPaused until the snapshot.
func (s *Supervisor) takeJointSnapshot(ctx context.Context, req process.Cut) error {
	if err := s.joinCut(ctx, req.ID, storage.CutPrepared, joinTimeout); err != nil {
		return err
	}
	if err := s.writeBackCached(req.Devices); err != nil {
		return err
	}

	if err := s.cutPaused(ctx, req); err != nil {
		return err
	}

	s.awaitListed(ctx, req)
	return nil
}

// cutPaused has the mirror process pause the writes.
func (s *Supervisor) cutPaused(ctx context.Context, req process.Cut) error {
	join := func(ctx context.Context, stage storage.CutStage, timeout time.Duration) error {
		return s.joinCut(ctx, req.ID, stage, timeout)
	}
	if err := s.pauseJointly(ctx, req, join); err != nil {
		return err
	}
	return s.callForCut(ctx, process.Request{JointCut: &process.JointCut{Cut: req, Step: process.StepCut}})
}

// pauseJointly returns when all nodes have paused their writes. join waits for them at a stage.
func (s *Supervisor) pauseJointly(
	ctx context.Context, req process.Cut, join func(context.Context, storage.CutStage, time.Duration) error,
) error {
	step := func(ctx context.Context, step string) error {
		return s.callForCut(ctx, process.Request{JointCut: &process.JointCut{Cut: req, Step: step}})
	}

	if err := step(ctx, process.StepFlush); err != nil {
		return err
	}
	if err := join(ctx, storage.CutFlushed, joinTimeout); err != nil {
		return err
	}

	// A canceled cut must end its pause at once. The process limits the time of both steps.
	uncanceled := context.WithoutCancel(ctx)
	if err := step(uncanceled, process.StepPause); err != nil {
		return err
	}
	if err := join(ctx, storage.CutPaused, mirror.PauseTimeout); err != nil {
		_ = step(uncanceled, process.StepResume) // otherwise the pause expires
		return err
	}
	return nil
}

// joinCut waits until all nodes of a cut have reached a stage.
func (s *Supervisor) joinCut(ctx context.Context, id string, stage storage.CutStage, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	leaderName, leader := s.cfg.Leader()
	go s.cancelIfReplaced(ctx, leaderName, cancel)

	if _, err := leader.JoinCut(ctx, &skeinv1.JoinCutRequest{Id: id, Stage: string(stage)}); err != nil {
		return fmt.Errorf("wait until the other nodes have %s their volumes: %w", stage, err)
	}
	return nil
}
