package releases

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/undo"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// An undoRunner observes one undo for package undo, and carries out its decisions.
type undoRunner struct {
	*Controller
	key     state.Key // of the History
	id      string
	start   time.Time
	refused time.Time // when a task was last refused
}

// needsUndoRunner reports whether a History has an undo that waits neither for a snapshot nor for its run.
func needsUndoRunner(h *history.Copy) bool {
	return h.Undo != nil && h.Pending() == nil && !undo.HasRun(h.History)
}

// step stores the next state of the undo, and returns the delay until the next step.
func (r *undoRunner) step(ctx context.Context) (delay time.Duration, err error) {
	err = r.histories.Update(ctx, r.key, func(h *history.Copy) error {
		if !needsUndoRunner(h) || h.Undo.ID != r.id {
			return nil
		}

		before := plan.Clone(h.History)
		delay, err = r.advance(ctx, h)
		if err != nil || reflect.DeepEqual(h.History, before) {
			return err
		}

		if err := r.histories.Commit(ctx, h); err != nil {
			return err
		}
		if h.LastUndo != before.LastUndo {
			r.histories.AnnounceUndo(h)
		}
		return nil
	})
	return delay, err
}

// advance carries out tasks until the planner decides, and changes h to that decision.
func (r *undoRunner) advance(ctx context.Context, h *history.Copy) (time.Duration, error) {
	seen, err := r.observe(h.Undo)
	if err != nil {
		return 0, err
	}

	for {
		next, actions := undo.Next(h.History, seen)
		if actions.Task == "" {
			h.History = next
			return actions.Delay, nil
		}

		result, err := r.perform(ctx, h, actions.Task)
		if isRefusal(ctx, h.Undo, actions.Task, err) {
			result.Refusal = err
			r.refused = time.Now()
		} else if err != nil {
			return 0, err
		}
		seen.Results[actions.Task] = result
	}
}

func (r *undoRunner) observe(u *release.Undo) (seen undo.Observed, err error) {
	seen = undo.Observed{
		Now: r.live.Now(), Generation: r.live.Generation(), Elapsed: time.Since(r.start), SinceRefusal: time.Since(r.refused),
		Mirrors: map[string]*storage.MirrorState{}, Results: map[undo.Task]undo.Result{},
	}
	for _, claim := range u.Claims {
		seen.Mirrors[claim.Volume] = object.MirrorOf(r.term.Store, claim.Volume)
	}
	if u.Directories != nil {
		seen.Directories, err = object.DirectoriesOf(r.term.Store, r.key.Namespace)
	}
	return seen, err
}

func (r *undoRunner) perform(ctx context.Context, h *history.Copy, task undo.Task) (undo.Result, error) {
	u := h.Undo
	switch task {
	case undo.StopPods:
		purpose := "to return to " + h.Label(u.To) + " with its data"
		running, err := r.writer.StopPods(ctx, purpose, func() []*cache.Pod { return r.live.KeptStopped(h.History) })
		return undo.Result{Running: running}, err
	case undo.Revert:
		request := storage.UndoRevertRequest{Namespace: h.Namespace, Claims: u.Claims, Request: undo.RevertID(u), Discard: u.Discard}
		request.EndsTrial = h.Trial.Active() && h.Trial.Recovery == u.ID
		_, err := r.cfg.Volumes.RevertForUndo(ctx, request)
		return undo.Result{}, err
	case undo.SaveDirectories:
		return undo.Result{}, r.cfg.Directories.RequestRevert(ctx, h.Namespace, undo.DirectoryRevert(u))
	case undo.RevertDirectories:
		revert := undo.DirectoryRevert(u)
		revert.Phase = directory.RevertWriting
		return undo.Result{}, r.cfg.Directories.RequestRevert(ctx, h.Namespace, revert)
	case undo.WriteObjects:
		done, err := r.writer.RestoreObjects(ctx, h)
		return undo.Result{Incomplete: !done}, err
	case undo.AddRun:
		return undo.Result{}, r.addRun(ctx, h)
	}
	return undo.Result{}, fmt.Errorf("unknown task %q", task)
}

// isRefusal reports whether the planner must decide about the error of a task. err may be nil.
func isRefusal(ctx context.Context, u *release.Undo, task undo.Task, err error) bool {
	if task == undo.Revert || task == undo.SaveDirectories { // after any other error, the revert may have begun
		_, refused := errors.AsType[*store.Error](err)
		return refused
	}
	cannotFail := u.Phase == release.UndoRestoring || u.Phase == release.UndoStarting
	return err != nil && cannotFail && !write.IsTransient(ctx, err)
}

// addRun hands a project's undo to the planner. Without data, the run makes all
// changes. With data, the objects are already those of the target, and the run starts the services.
func (r *undoRunner) addRun(ctx context.Context, h *history.Copy) error {
	u := h.Undo

	in, err := r.undoInput(ctx, h)
	if err != nil {
		return err
	}

	files, warnings, err := r.writer.FilesToReturn(ctx, h.Namespace, u, in.Desired, in.Live)
	if err != nil {
		return err
	}
	in.Files = files

	run := plan.Compile(in)
	run.ID = u.ID
	run.Number = h.Head().Number
	run.Target = u.To
	run.Warnings = warnings
	if !u.WithData() { // on reverted data, neither may the newer code return, nor a lost right stop the undo
		run.Submitter = u.Submitter
		if len(in.Live.Workloads()) > 0 {
			run.Previous = u.From
		}
	}

	h.Head().Images = plan.ListImages(in.Desired)
	if target := h.Numbered(u.To); target != nil {
		h.Head().Services = slices.Clone(target.Services)
	}

	return r.histories.StartRun(h, run)
}

func (r *undoRunner) undoInput(ctx context.Context, h *history.Copy) (plan.Input, error) {
	in, err := r.live.Input(h.Namespace)
	if err != nil {
		return in, err
	}

	in.Desired, err = r.histories.ReadContent(h, h.Undo.To)
	if err != nil {
		return in, err
	}

	target := h.Numbered(h.Undo.To)
	in.Undo = true
	in.Stopped = h.Undo.WithData()
	in.Dependencies = plan.RecordedGraph(target, in.Desired)
	if in.Stopped {
		return in, nil
	}

	in.Writes, in.Deletes, err = r.writer.CompareSaved(ctx, store.Cluster(write.UndoManager(h)), in.Desired, in.Live, target)
	return in, err
}
