package releases

import (
	"context"
	"errors"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
)

// overlayCheckTimeout allows for a disk that has to spin up.
const overlayCheckTimeout = time.Minute

func (r *trialRunner) checkOverlay(ctx context.Context, h *history.Copy) error {
	desired, err := r.desiredObjects(ctx, h)
	if err != nil {
		return err
	}
	live, err := r.live.ProjectObjects(h.Namespace, observe.WorkloadKinds)
	if err != nil {
		return err
	}

	return r.call(ctx, overlayCheckTimeout, func(ctx context.Context, namespace string) error {
		refusal, err := r.cfg.Inspector().CheckOverlay(ctx, namespace, h.Trial.Overlay, slices.Concat(desired, live).Workloads())
		if refusal != "" {
			return errors.New(refusal)
		}
		return err
	})
}

// watchOverlay finds no obstacle on a node that does not respond. The judge reports that node.
func (r *trialRunner) watchOverlay(ctx context.Context) trial.Result {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()

	obstacle, err := r.cfg.Inspector().OverlayProblem(ctx, r.key.Namespace)
	result := resultOf(err)
	result.Obstacle = obstacle
	return result
}

func (r *trialRunner) findBlocked(ctx context.Context) trial.Result {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()

	activity, err := r.cfg.Inspector().Activity(ctx, r.key.Namespace)
	result := resultOf(err)
	result.Blocked = activity.BlockedServers()
	if activity.Partial {
		result.Problem = "a node has not counted all attempts"
	}
	return result
}

// renewJudge forgets the failure of a second run, which may still recover.
func (r *trialRunner) renewJudge(t *release.Trial, verdict release.Verdict) {
	if t.Repeated() && verdict != "" && verdict != release.VerdictPassed {
		r.phase.judge = nil
	}
}

// endRehearsal stops the Pods that the closed run has started. Those that had exited before it stay.
func (r *trialRunner) endRehearsal(ctx context.Context, h *history.Copy) (running string, _ error) {
	exited, err := r.observer.ExitedPods(h.Trial)
	if err != nil {
		return "", err
	}
	stays := func(pod *cache.Pod) bool {
		if h.Run == nil || !exited[pod.Key.Name] {
			return false
		}
		step := h.Run.Step(pod.Labels[release.LabelService])
		return step == nil || !step.HasWork()
	}

	return r.writer.DiscardPods(ctx, "because the rehearsal of "+h.Label(h.Trial.Number)+" has ended", func() []*cache.Pod {
		return slices.DeleteFunc(r.projectPods(), stays)
	})
}

// revertRehearsal requests the revert of the trial's volumes once, and reports its progress.
func (r *trialRunner) revertRehearsal(ctx context.Context, h *history.Copy) (trial.Result, error) {
	request := storage.UndoRevertRequest{
		Namespace: h.Namespace, Claims: trial.Data(h.History), Request: "rehearsal-" + h.Trial.ID, Discard: true, EndsTrial: true,
	}

	for _, claim := range request.Claims {
		name := "persistentvolumeclaim/" + claim.Claim
		switch mirror := object.MirrorOf(r.term.Store, claim.Volume); {
		case mirror == nil:
			return trial.Result{Problem: name + " was deleted"}, nil
		case mirror.Revert != nil:
			return trial.Result{Running: name, Problem: mirror.Revert.Problem}, nil
		case mirror.LastRevert == nil || mirror.LastRevert.Request != request.Request:
			return progressOf(ctx, name, r.requestRevert(ctx, request))
		case mirror.LastRevert.Problem != "":
			return trial.Result{Problem: mirror.LastRevert.Problem}, nil
		}
	}
	return trial.Result{}, nil
}

// requestRevert keeps the newer data if the mirror process is too old to discard it.
func (r *trialRunner) requestRevert(ctx context.Context, request storage.UndoRevertRequest) error {
	_, err := r.cfg.Volumes.RevertForUndo(ctx, request)
	if _, refused := errors.AsType[*store.Error](err); refused {
		request.Discard = false
		_, err = r.cfg.Volumes.RevertForUndo(ctx, request)
	}
	return err
}

// progressOf returns the result of a task that still waits for an object, unless running is empty.
func progressOf(ctx context.Context, running string, err error) (trial.Result, error) {
	if err != nil && !write.IsTransient(ctx, err) {
		return trial.Result{Problem: store.Cause(err)}, nil
	}
	return trial.Result{Running: running}, err
}

// resetRehearsal removes the records of the effects that were discarded with the rehearsal's data.
func (r *trialRunner) resetRehearsal(ctx context.Context, h *history.Copy) (trial.Result, error) {
	running, err := r.resetJobs(ctx, h, release.Succeeded, release.Failed)
	if running == "" && err == nil {
		err = r.writer.ResetFiles(ctx, h)
	}
	return progressOf(ctx, running, err)
}

// resetFailed prepares the resumption of a second run.
func (r *trialRunner) resetFailed(ctx context.Context, h *history.Copy) (result trial.Result, err error) {
	result.Running, err = r.resetJobs(ctx, h, release.Failed)
	if err != nil {
		return result, err
	}

	for _, step := range h.Run.Select(isNewJob) {
		obj, err := r.observer.Get(observe.KeyOf(h.Namespace, step.Workload))
		if err != nil {
			return result, err
		}
		if job, ok := obj.(*batchv1.Job); ok && plan.OutcomeOf(job) != release.Succeeded && job.Status.Active+job.Status.Failed > 0 {
			result.HasJob = true
		}
	}
	return result, nil
}

func isNewJob(s *release.Step) bool { return s.IsJob() && s.NewProgram }

// resetJobs resets the Jobs that the trial has created, and that have one of the outcomes.
func (r *trialRunner) resetJobs(ctx context.Context, h *history.Copy, outcomes ...release.Outcome) (running string, _ error) {
	for _, step := range h.Run.Select(isNewJob) {
		key := observe.KeyOf(h.Namespace, step.Workload)
		job, err := r.observer.Get(key)
		if err != nil {
			return "", err
		}
		if job == nil || !slices.Contains(outcomes, plan.OutcomeOf(job)) {
			continue
		}

		if running, err := r.writer.ResetJob(ctx, key); running != "" || err != nil {
			return running, err
		}
	}
	return "", nil
}
