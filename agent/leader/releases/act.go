package releases

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
)

// An Actor writes objects on behalf of a user.
type Actor struct {
	store.Writer
	// Audit records the writes in the audit log.
	Audit func([]store.Result)
}

func clusterActor(name string) Actor {
	writer := store.Cluster(name)
	writer.InOperation = true
	return Actor{Writer: writer, Audit: func([]store.Result) {}}
}

// actAs returns the Actor for a submitter. If that is nil, the cluster writes under the given name.
func (c *Controller) actAs(ctx context.Context, s *release.Submitter, name string) (Actor, error) {
	if s == nil || c.cfg.ActAs == nil {
		return clusterActor(name), nil
	}

	user, err := c.cfg.ActAs(ctx, s)
	user.InOperation = true
	return user, err
}

// act carries out the planner's actions, except those on files, and records their results in run.
func (r *runner) act(ctx context.Context, h *history, run *release.Run, a plan.Actions, seen plan.Observed) error {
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
	if err == nil || isTransient(ctx, err) {
		return err
	}

	if a.CleanUp && !slices.ContainsFunc(run.Cleanup, isService) { // all services are as desired
		run.Warn(clip("cannot delete the obsolete objects: " + store.Cause(err)))
		run.Cleanup = nil
		return nil
	}

	refuseSteps(run, problemOf(err))
	return nil
}

func isService(change release.Change) bool {
	return slices.Contains(workloadKinds, change.Kind)
}

// refuseSteps halts a run whose next writes are not possible.
func refuseSteps(run *release.Run, problem *release.Problem) {
	run.HaltFor(problem)
	for _, s := range run.In(release.StepPreparing) {
		s.State = release.StepPending
	}
}

// advance carries out the actions that need the submitter's rights.
func (r *runner) advance(ctx context.Context, h *history, run *release.Run, a plan.Actions, seen plan.Observed) error {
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
		if !h.Trial.Undecided() || !plan.IsLongRunning(s) {
			continue
		}
		if err := r.forgetFallbacks(ctx, KeyOf(h.Namespace, s.Workload)); err != nil {
			return err
		}
	}
	return nil
}

// undoManager returns the field manager for values that are restored, which never conflict with an apply.
func undoManager(h *history) string {
	return ownership.AsUndo(cmp.Or(h.Head(), &release.Release{}).User)
}

// writeSteps writes the objects of several steps together.
func (r *runner) writeSteps(ctx context.Context, h *history, user Actor, run *release.Run, steps []*release.Step) error {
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

	results, err := src.write(ctx, user, writes, deletes)
	if err != nil {
		return err
	}

	addDone(run, slices.Concat(deletes, writes)...)
	for i := range results {
		result := &results[i]
		inProject := slices.ContainsFunc(run.Steps, func(s release.Step) bool { return s.Workload == refOf(result.Key) })
		if result.Action == store.Follows && !inProject {
			addDone(run, release.Change{Ref: refOf(result.Key), Action: result.Action})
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
func (r *runner) start(ctx context.Context, user Actor, run *release.Run, s *release.Step, before plan.Status) error {
	if s.Retry {
		change := store.Change{Key: KeyOf(r.key.Namespace, s.Workload), MustExist: true, Edit: withoutRollback}
		if err := r.change(ctx, user, "patch", change); err != nil {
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
	s.Since = r.now()
	workload, err := r.observer.get(KeyOf(r.key.Namespace, s.Workload))
	if workload == nil {
		return err
	}

	s.Program = plan.ProgramOf(workload)
	if expectsRollback {
		s.KnownRollback = workload.GetAnnotations()[object.AnnotationRollbackTarget]
	}
	return nil
}

// change makes one change as a user. verb names the permission that it needs.
func (c *Controller) change(ctx context.Context, user Actor, verb string, change store.Change) error {
	if err := user.Can(authz.OnKey(verb, change.Key)); err != nil {
		return err
	}

	result, err := c.cfg.Objects().Change(ctx, user.Writer, store.Options{}, change)
	if err != nil {
		return err
	}
	user.Audit([]store.Result{result})
	return nil
}

func (r *runner) deleteObjects(ctx context.Context, user Actor, run *release.Run, changes []release.Change) error {
	for _, change := range changes {
		if err := r.deleteObject(ctx, user, r.key.Namespace, change); err != nil {
			return err
		}
		addDone(run, change)
	}
	return nil
}

// deleteObject deletes an object, unless another one has taken its name.
func (c *Controller) deleteObject(ctx context.Context, user Actor, namespace string, change release.Change) error {
	key := KeyOf(namespace, change.Ref)
	row, exists := c.term.Store.Get(key)
	if !exists || cmp.Or(change.UID, row.UID) != row.UID {
		return nil
	}
	return c.change(ctx, user, "delete", deletion(key))
}

// cleanUp deletes the obsolete objects, except configuration that a remaining workload reads.
func (r *runner) cleanUp(ctx context.Context, user Actor, run *release.Run) error {
	workloads, err := r.projectObjects(r.key.Namespace, workloadKinds)
	if err != nil {
		return err
	}

	var read []release.Ref
	for _, w := range workloads {
		if !hasChange(run.Cleanup, plan.RefOf(w)) && !plan.HasEnded(w) {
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

func hasChange(list []release.Change, ref release.Ref) bool {
	return slices.ContainsFunc(list, func(c release.Change) bool { return c.Ref == ref })
}

// stopService stops the Pods of a service. Unless it is held, its controller replaces them.
func (r *runner) stopService(ctx context.Context, service, purpose string) error {
	namespace := r.key.Namespace
	_, err := r.stopPods(ctx, purpose, func() []*cache.Pod {
		return r.unfinishedPods(namespace, func(pod *cache.Pod) bool {
			return pod.Labels[release.LabelProject] == namespace && pod.Labels[release.LabelService] == service
		})
	})
	return err
}

// isTransient reports whether a write may succeed if it is simply repeated.
func isTransient(ctx context.Context, err error) bool {
	if rejection, ok := errors.AsType[*store.Error](err); ok && rejection.Reason == store.Conflict {
		return true
	}
	return ctx.Err() != nil || controller.IsConflict(err) || errors.Is(err, consensus.ErrNotLeader) || errors.Is(err, consensus.ErrUncertain)
}

// problemOf describes a write that was refused.
func problemOf(err error) *release.Problem {
	p := &release.Problem{Cause: release.CauseFailed, Message: clip(store.Cause(err))}
	if invalid, ok := errors.AsType[*manifest.Error](err); ok {
		p.Cause = release.CauseInvalid
		p.Hint = clip(invalid.Hint)
	}

	if rejection, ok := errors.AsType[*store.Error](err); ok {
		causes := map[store.Reason]release.Cause{store.Forbidden: release.CauseDenied, store.Invalid: release.CauseInvalid}
		p.Cause = cmp.Or(causes[rejection.Reason], release.CauseFailed)
		p.Hint = clip(rejection.Hint)
	}
	return p
}

// clip shortens a message for a History.
func clip(text string) string { return kind.ClipTo(kind.OneLine(text), maxProblem) }
