// Package freeze reads a group of volumes at one point in time while their Pods keep running. It
// runs the Pods' before-copy and after-copy hooks, and freezes the Pods during the last pass over
// the files.
package freeze

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// Pods are the Pods of this node. An ID that starts with a slash is a host path, which is used by the Pods
// that can write to any of its files.
type Pods interface {
	// FreezeVolumes pauses all Pods that use any of the volumes, calls work, and resumes the Pods.
	// The Pods are resumed after limit even if work has not returned. FreezeVolumes fails if
	// another Pod starts to use one of the volumes in the meantime.
	FreezeVolumes(ctx context.Context, ids []string, limit time.Duration, work func(context.Context) error) error
	// VolumeHook runs the command in the given annotation of the Pods that use the volumes, and
	// reports whether any Pod had the annotation.
	VolumeHook(ctx context.Context, ids []string, annotation string) (ran bool, err error)
	// LockVolumes waits until no other caller holds any of the volumes. unlock may be called twice.
	LockVolumes(ctx context.Context, ids []string) (unlock func(), err error)
}

// A Meter is an optional interface of Pods.
type Meter interface {
	// NoteFreeze records for how long the Pods of some volumes were frozen. If they could not be read
	// in time, that is the limit.
	NoteFreeze(ids []string, took time.Duration)
}

// A Guard is an optional interface of Pods.
type Guard interface {
	// WatchReverts returns a function that fails if any of the data has been partly reverted to a snapshot at
	// some time since this call. A freeze does not pause a revert.
	WatchReverts(ids []string) (check func() error)
}

// Hooks describes the hooks of one Run.
type Hooks struct {
	Took time.Duration
	// Unfrozen means that the files were read with a nil Freezer.
	Unfrozen bool
	// AfterErr is the error of the after-copy hook. It does not invalidate the data that was read.
	AfterErr error
}

// afterGrace is how long the after-copy hook may keep running after the caller's context is
// canceled.
const afterGrace = 2 * time.Minute

// Run calls read between the hooks. If the Pods would be frozen for too long and a before-copy hook
// has prepared the files, Run calls read again with a nil Freezer.
//
// The after-copy hook runs even after an error or a cancellation, because it may have to release a
// lock that the before-copy hook took. Calls that run hooks for the same volume are serialized.
// Otherwise the first call to finish would release that lock while the second is still reading.
func Run(ctx context.Context, pods Pods, ids []string, read func(replication.Freezer) error) (Hooks, error) {
	return RunPlan(ctx, pods, Plan{Hooked: ids, Frozen: ids, Limit: replication.DefaultMaxFreeze}, read)
}

// A Plan selects Pods by the IDs of the data that they use.
type Plan struct {
	Hooked []string      // their Pods run hooks
	Frozen []string      // their Pods are frozen
	Limit  time.Duration // of the freeze
}

// RunPlan is like Run, with more options.
func RunPlan(ctx context.Context, pods Pods, plan Plan, read func(replication.Freezer) error) (Hooks, error) {
	guard, isGuard := pods.(Guard)
	if !isGuard {
		return runPlan(ctx, pods, plan, read)
	}

	check := guard.WatchReverts(slices.Concat(plan.Hooked, plan.Frozen))
	if err := check(); err != nil {
		return Hooks{}, err
	}
	hooks, err := runPlan(ctx, pods, plan, read)
	if err != nil {
		return hooks, err
	}
	return hooks, check()
}

func runPlan(ctx context.Context, pods Pods, plan Plan, read func(replication.Freezer) error) (Hooks, error) {
	ids := plan.Hooked
	unlock, err := pods.LockVolumes(ctx, ids)
	if err != nil {
		return Hooks{}, fmt.Errorf("wait for another copy or backup: %w", err)
	}
	defer unlock()

	start := time.Now()
	prepared, err := pods.VolumeHook(ctx, ids, storage.AnnotationBeforeCopy)
	hooks := Hooks{Took: time.Since(start)}
	if !prepared {
		unlock() // without a before-copy hook, there is nothing to serialize
	}

	if err != nil {
		err = fmt.Errorf("%s: %w", storage.AnnotationBeforeCopy, err)
	} else {
		err = read(freezer(pods, plan.Frozen, plan.Limit))
		tooSlow := errors.Is(err, replication.ErrFreeze)
		if tooSlow {
			noteFreeze(pods, plan.Frozen, plan.Limit)
		}
		if tooSlow && prepared {
			hooks.Unfrozen = true
			err = read(nil)
		}
	}

	start = time.Now()
	if afterErr := runAfter(ctx, pods, ids); afterErr != nil {
		hooks.AfterErr = fmt.Errorf("%s: %w", storage.AnnotationAfterCopy, afterErr)
	}
	hooks.Took += time.Since(start)

	return hooks, err
}

// freezer returns a Freezer for the Pods that use any of the volumes.
func freezer(pods Pods, ids []string, limit time.Duration) replication.Freezer {
	return func(ctx context.Context, work func(context.Context) error) error {
		return pods.FreezeVolumes(ctx, ids, limit, func(ctx context.Context) error {
			start := time.Now()
			err := work(ctx)
			noteFreeze(pods, ids, time.Since(start))
			return err
		})
	}
}

func noteFreeze(pods Pods, ids []string, took time.Duration) {
	if meter, ok := pods.(Meter); ok {
		meter.NoteFreeze(ids, took)
	}
}

// runAfter runs the after-copy hook. The hook is canceled afterGrace later than ctx.
func runAfter(ctx context.Context, pods Pods, ids []string) error {
	detached, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()

	stop := context.AfterFunc(ctx, func() {
		select {
		case <-time.After(afterGrace):
			cancel()
		case <-detached.Done():
		}
	})
	defer stop()

	_, err := pods.VolumeHook(detached, ids, storage.AnnotationAfterCopy)
	return err
}
