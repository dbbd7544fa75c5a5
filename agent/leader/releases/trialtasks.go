package releases

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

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

// Limits on the calls to the nodes.
const (
	pullTimeout    = 30 * time.Minute
	confirmTimeout = 10 * time.Second
	drainTimeout   = 10 * time.Second
	pageTimeout    = 45 * time.Second
	nodeTimeout    = 3 * time.Second

	userReadTimeout       = time.Minute
	unattendedReadTimeout = 6 * time.Hour
)

// perform carries out a task. After an error, the task is requested again.
func (r *trialRunner) perform(ctx context.Context, h *history.Copy, a trial.Actions) (result trial.Result, err error) {
	switch a.Task {
	case trial.Pull:
		result = resultOf(r.pullImages(ctx, h))
	case trial.ReadDirectories:
		result = resultOf(r.readDirectories(ctx, h))
	case trial.Examine:
		result, err = r.examine(ctx, h)
	case trial.Confirm:
		result = resultOf(r.call(ctx, confirmTimeout, r.cfg.Closures().Confirm))
	case trial.Drain:
		result = resultOf(r.call(ctx, drainTimeout, r.cfg.Closures().Drain))
	case trial.StopInOrder:
		result.Running, err = r.stopInOrder(ctx, h)
	case trial.StopAll:
		_, err = r.writer.StopPods(ctx, "because the trial of "+h.Label(h.Trial.Number)+" has ended", r.projectPods)
	case trial.ClearUsers:
		result.Problem, err = r.clearUsers(ctx, h)
	case trial.Judge:
		result, err = r.judgeVersion(ctx, h, a.Settle)
		result.Warnings = r.observer.HostPathWarnings()
		r.renewJudge(h.Trial, result.Judgment.Verdict)
	case trial.ReadLog:
		result.Log = r.lastLog(ctx, a.Service)
	case trial.PlanRevert:
		result = r.planRevert(ctx, h)
	case trial.CheckOverlay:
		result = resultOf(r.checkOverlay(ctx, h))
	case trial.WatchOverlay:
		result = r.watchOverlay(ctx)
	case trial.FindBlocked:
		result = r.findBlocked(ctx)
	case trial.EndRehearsal:
		result.Running, err = r.endRehearsal(ctx, h)
	case trial.Revert:
		result, err = r.revertRehearsal(ctx, h)
	case trial.Reset:
		result, err = r.resetRehearsal(ctx, h)
	case trial.ResetFailed:
		result, err = r.resetFailed(ctx, h)
	default:
		err = fmt.Errorf("unknown task %q", a.Task)
	}
	return result, err
}

func resultOf(err error) trial.Result {
	if err != nil {
		return trial.Result{Problem: err.Error()}
	}
	return trial.Result{}
}

func (r *trialRunner) projectPods() []*cache.Pod { return r.live.ProjectPods(r.key.Namespace) }

// desiredObjects returns the objects of a release that has not begun.
func (c *Controller) desiredObjects(ctx context.Context, h *history.Copy) (plan.Objects, error) {
	if len(h.Run.Updates) > 0 {
		return c.updates.Objects(h)
	}

	src, err := c.writer.SubmittedSource(ctx, h, write.ClusterActor(h.Head().User))
	if err != nil {
		return nil, err
	}
	return src.Objects(), nil
}

func (r *trialRunner) pullImages(ctx context.Context, h *history.Copy) error {
	desired, err := r.desiredObjects(ctx, h)
	if err != nil {
		return err
	}

	workloads := slices.DeleteFunc(desired.Workloads(), func(w object.Object) bool {
		step := h.Run.Step(plan.ServiceOf(w))
		return step == nil || !step.Changes()
	})
	return r.call(ctx, pullTimeout, func(ctx context.Context, namespace string) error {
		return r.cfg.Inspector().Pull(ctx, namespace, workloads)
	})
}

// readDirectories refreshes the bases of the trial's directories. The nodes continue after a timeout.
func (r *trialRunner) readDirectories(ctx context.Context, h *history.Copy) error {
	timeout := userReadTimeout
	isUnattended := h.Head().Origin == release.ByUpdate
	if isUnattended {
		timeout = unattendedReadTimeout
	}

	err := r.call(ctx, timeout, func(ctx context.Context, namespace string) error {
		return r.cfg.Directories.Refresh(ctx, namespace, h.Trial.Directories, isUnattended)
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("they were not read within %v", timeout)
	}
	return err
}

// stopInOrder stops each service once those that depend on it have stopped.
func (r *trialRunner) stopInOrder(ctx context.Context, h *history.Copy) (running string, _ error) {
	live, err := r.live.ProjectObjects(h.Namespace, observe.WorkloadKinds)
	if err != nil {
		return "", err
	}
	order := plan.NewStopOrder(live, plan.RecordedGraph(h.Numbered(h.Trial.Previous), live), h.Trial.Baseline)

	exited, err := r.observer.ExitedPods(h.Trial)
	if err != nil {
		return "", err
	}
	return r.writer.StopPods(ctx, "for the trial of "+h.Label(h.Trial.Number), func() []*cache.Pod {
		pods := slices.DeleteFunc(r.projectPods(), func(pod *cache.Pod) bool { return exited[pod.Key.Name] })
		return r.withoutNeeded(pods, order)
	})
}

// withoutNeeded removes the Pods on which a running one depends.
func (r *trialRunner) withoutNeeded(pods []*cache.Pod, order plan.StopOrder) []*cache.Pod {
	r.term.Cache.Lock()
	defer r.term.Cache.Unlock()

	var running []string
	for _, pod := range pods {
		if r.term.Cache.MayRun(pod) {
			running = append(running, pod.Labels[release.LabelService])
		}
	}
	needed := order.StillNeeded(running)
	return slices.DeleteFunc(pods, func(pod *cache.Pod) bool { return needed[pod.Labels[release.LabelService]] })
}

func (r *trialRunner) clearUsers(ctx context.Context, h *history.Copy) (problem string, _ error) {
	if reason := r.live.ForeignUser(h.Namespace, h.Trial.AllClaims()); reason != "" {
		return reason, nil
	}
	return "", r.writer.DeleteScheduledJobs(ctx, h, write.ClusterActor(trial.User))
}

// planRevert checks that the volumes can return. The failed version's writes are kept if there is room
// for them. No client has seen them, so they may be discarded otherwise, unless the version had its network.
func (r *trialRunner) planRevert(ctx context.Context, h *history.Copy) trial.Result {
	if len(trial.Data(h.History)) == 0 {
		return trial.Result{}
	}

	request := storage.UndoRevertRequest{Namespace: h.Namespace, Claims: trial.Data(h.History), Preview: true}
	_, err := r.cfg.Volumes.RevertForUndo(ctx, request)
	if _, refused := errors.AsType[*store.Error](err); refused && !h.Trial.Unisolated {
		request.Discard = true
		_, err = r.cfg.Volumes.RevertForUndo(ctx, request)
	}

	if err != nil {
		return trial.Result{Problem: store.Cause(err)}
	}
	return trial.Result{Discard: request.Discard}
}
