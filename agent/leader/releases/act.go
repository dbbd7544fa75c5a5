package releases

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
)

// act carries out the planner's actions, except those on files, and records their results in run.
func (r *runner) act(ctx context.Context, h *history.Copy, run *release.Run, a plan.Actions, seen plan.Observed) error {
	for _, service := range a.StopPods {
		if err := r.stopService(ctx, service, "to write a file that it mounts"); err != nil {
			return err
		}
	}

	for _, service := range a.Return {
		if err := r.returnService(ctx, h, run, run.Step(service)); err != nil {
			return err
		}
	}

	if len(a.Delete)+len(a.Write) == 0 && !a.CleanUp {
		return nil
	}

	err := r.advance(ctx, h, run, a, seen)
	if err == nil || write.IsTransient(ctx, err) {
		return err
	}

	if a.CleanUp && !slices.ContainsFunc(run.Cleanup, isService) { // all services are as desired
		run.Warn(plan.Clip("cannot delete the obsolete objects: " + store.Cause(err)))
		run.Cleanup = nil
		return nil
	}

	refuseSteps(run, write.ProblemOf(err))
	return nil
}

func isService(change release.Change) bool {
	return slices.Contains(observe.WorkloadKinds, change.Kind)
}

// refuseSteps halts a run whose next writes are not possible.
func refuseSteps(run *release.Run, problem *release.Problem) {
	run.HaltFor(problem)
	for _, s := range run.In(release.StepPreparing) {
		s.State = release.StepPending
	}
}

// advance carries out the actions that need the submitter's rights.
func (r *runner) advance(ctx context.Context, h *history.Copy, run *release.Run, a plan.Actions, seen plan.Observed) error {
	user, err := r.actorOf(ctx, h)
	if err != nil {
		return err
	}

	if err := r.deleteObjects(ctx, user, run, a.Delete); err != nil {
		return err
	}
	if a.CleanUp {
		return r.cleanUp(ctx, user, run)
	}
	if len(a.Write) == 0 {
		return nil
	}

	steps := run.Select(func(s *release.Step) bool { return slices.Contains(a.Write, s.Service) })
	if err := r.writeSteps(ctx, h, user, run, steps); err != nil {
		return err
	}

	for _, s := range steps {
		if err := r.start(ctx, user, run, s, seen.Services[s.Service]); err != nil {
			return err
		}
		if err := r.takeOverData(ctx, h, user, s); err != nil {
			return err
		}
		if !h.Trial.Undecided() || !plan.IsLongRunning(s) {
			continue
		}
		if err := r.writer.ForgetFallbacks(ctx, observe.KeyOf(h.Namespace, s.Workload)); err != nil {
			return err
		}
	}
	return nil
}

// writeSteps writes the objects of several steps together.
func (r *runner) writeSteps(ctx context.Context, h *history.Copy, user write.Actor, run *release.Run, steps []*release.Step) error {
	var writes, deletes []release.Change
	for _, s := range steps {
		writes = append(writes, s.Writes...)
		deletes = append(deletes, s.Deletes...)
	}

	if len(writes)+len(deletes) == 0 {
		return nil
	}

	src, err := r.sourceOf(ctx, h, user)
	if err != nil {
		return err
	}

	results, err := src.Write(ctx, user, writes, deletes)
	if err != nil {
		return err
	}

	addDone(run, slices.Concat(deletes, writes)...)
	for i := range results {
		result := &results[i]
		inProject := slices.ContainsFunc(run.Steps, func(s release.Step) bool { return s.Workload == observe.RefOf(result.Key) })
		if result.Action == store.Follows && !inProject {
			addDone(run, release.Change{Ref: observe.RefOf(result.Key), Action: result.Action})
		}
	}
	return nil
}

func addDone(run *release.Run, changes ...release.Change) {
	for _, change := range changes {
		change.UID = ""
		if !slices.Contains(run.Done, change) {
			run.Done = append(run.Done, change)
		}
	}
}

// start completes a step whose objects have been written. before is the earlier state of its workload.
func (r *runner) start(ctx context.Context, user write.Actor, run *release.Run, s *release.Step, before plan.Status) error {
	if s.Retry {
		change := store.Change{Key: observe.KeyOf(r.key.Namespace, s.Workload), MustExist: true, Edit: withoutRollback}
		if err := r.writer.Change(ctx, user, "patch", change); err != nil {
			return err
		}
	}

	if s.Revive && !s.NewProgram {
		var pods []release.Change
		for _, name := range before.Exited {
			pods = append(pods, release.Change{Ref: release.Ref{Kind: object.KindPod, Name: name}, Action: store.Deleted})
		}
		if err := r.deleteObjects(ctx, user, run, pods); err != nil {
			return err
		}
	}

	s.State = release.StepUpdating
	if s.Service == "" {
		s.State = release.StepUpdated
	}

	onTrial := s.NewProgram || s.Unproven
	return r.noteWritten(s, run.IsUndo() || !onTrial)
}

// withoutRollback makes a workload run its template again.
func withoutRollback(live object.Object) (object.Object, error) {
	if live.GetAnnotations()[object.AnnotationRollbackTarget] == "" {
		return nil, nil
	}

	delete(live.GetAnnotations(), object.AnnotationRollbackTarget)
	live.SetGeneration(live.GetGeneration() + 1) // the status describes the rollback
	return live, nil
}

// noteWritten records what the workload of a step must look like from now on. If expectsRollback is
// true, a rollback that the workload already has is part of that.
func (r *runner) noteWritten(s *release.Step, expectsRollback bool) error {
	s.Since = r.live.Now()
	workload, err := r.observer.Get(observe.KeyOf(r.key.Namespace, s.Workload))
	if workload == nil {
		return err
	}

	s.Program = plan.ProgramOf(workload)
	if expectsRollback {
		s.KnownRollback = workload.GetAnnotations()[object.AnnotationRollbackTarget]
	}
	return nil
}

func (r *runner) deleteObjects(ctx context.Context, user write.Actor, run *release.Run, changes []release.Change) error {
	for _, change := range changes {
		if err := r.writer.DeleteObject(ctx, user, r.key.Namespace, change); err != nil {
			return err
		}
		addDone(run, change)
	}
	return nil
}

// cleanUp deletes the obsolete objects, except configuration that a remaining workload reads.
func (r *runner) cleanUp(ctx context.Context, user write.Actor, run *release.Run) error {
	workloads, err := r.live.ProjectObjects(r.key.Namespace, observe.WorkloadKinds)
	if err != nil {
		return err
	}

	var read []release.Ref
	for _, w := range workloads {
		if !plan.HasChange(run.Cleanup, plan.RefOf(w)) && !plan.HasEnded(w) {
			read = append(read, plan.ConfigOf(w)...)
		}
	}

	unread := slices.DeleteFunc(slices.Clone(run.Cleanup), func(c release.Change) bool { return slices.Contains(read, c.Ref) })
	if err := r.deleteObjects(ctx, user, run, unread); err != nil {
		return err
	}
	run.Cleanup = nil
	return nil
}

// stopService stops the Pods of a service. Unless it is kept stopped, its controller replaces them.
func (r *runner) stopService(ctx context.Context, service, purpose string) error {
	namespace := r.key.Namespace
	_, err := r.writer.StopPods(ctx, purpose, func() []*cache.Pod {
		return r.live.UnfinishedPods(namespace, func(pod *cache.Pod) bool {
			return pod.Labels[release.LabelProject] == namespace && pod.Labels[release.LabelService] == service
		})
	})
	return err
}

// sourceOf returns the desired version of a History's run.
func (r *runner) sourceOf(ctx context.Context, h *history.Copy, user write.Actor) (write.Source, error) {
	if r.source != nil {
		return r.source, nil
	}

	var src write.Source
	var err error
	switch {
	case h.Run.IsUndo():
		src, err = r.writer.SavedSource(h, h.Run.Target)
	case len(h.Run.Updates) > 0:
		src, err = r.updates.SourceOf(h)
	default:
		src, err = r.writer.SubmittedSource(ctx, h, user)
	}
	if err != nil {
		return nil, err
	}

	r.source = src
	return src, nil
}

// actorOf returns the Actor for the writes of a History's run.
func (r *runner) actorOf(ctx context.Context, h *history.Copy) (write.Actor, error) {
	if len(h.Run.Updates) == 0 || h.Run.Submitter == nil {
		return r.writer.ActAs(ctx, h.Run.Submitter, write.UndoManager(h))
	}

	src, err := r.updates.SourceOf(h)
	if err != nil {
		return write.Actor{}, err
	}
	return src.Actor(ctx, h.Run.Submitter)
}
