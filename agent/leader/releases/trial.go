package releases

import (
	"context"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// A trialRunner takes one trial through its phases. It calls the nodes without the project's lock, and
// stores a result only if the trial is still in the same phase. The services are started by an ordinary
// run, and the data returns by an ordinary undo.
type trialRunner struct {
	*Controller
	key      state.Key // of the History
	id       string
	observer *observe.Observer

	boots       map[string]string // the boot IDs of the nodes that have run the project's Pods
	disturbance string            // how one of those nodes has failed

	phase phaseMemory
}

// phaseMemory is what a trialRunner forgets when the phase changes.
type phaseMemory struct {
	name    release.TrialPhase
	retried bool // see release.Trial
	start   time.Time

	pulled   bool
	runPolls int // see maxRunPolls
	judge    *judge.Judge
}

// ensureTrialRunner starts the runner of a History's active trial, unless it exists.
func (c *Controller) ensureTrialRunner(ctx context.Context, h *history.Copy) {
	r := &trialRunner{Controller: c, key: h.Key(), id: h.Trial.ID, observer: c.live.NewObserver(h.Namespace), boots: map[string]string{}}
	c.goOnce("trial "+runnerName(h.Namespace, r.id), func() { r.run(ctx) })
}

func (r *trialRunner) run(ctx context.Context) {
	namespace := r.key.Namespace
	watch := r.term.Store.Changed(
		state.Selector{Kind: release.KindHistory, Namespace: namespace},
		state.Selector{Kind: object.KindPod, Namespace: namespace},
	)
	defer watch.Close()

	for ctx.Err() == nil {
		h, err := r.histories.Read(r.key)
		if err != nil || !r.owns(h) {
			return // the controller's next sync reports the error
		}

		delay, err := r.step(ctx, h)
		switch {
		case controller.IsConflict(err):
			r.term.Cache.AwaitChange(ctx)
		case err != nil && ctx.Err() == nil:
			r.term.Log.Warn("failed to advance a trial", "namespace", namespace, "err", err)
			sleep(ctx, activeInterval, nil)
		case delay > 0:
			pause := min(delay, maxPause)
			sleep(ctx, pause, nil)
			sleep(ctx, delay-pause, watch.C())
		}
	}
}

func (r *trialRunner) owns(h *history.Copy) bool {
	return h.Trial.Active() && h.Trial.ID == r.id && r.live.HasNamespace(h.Namespace)
}

// step makes what progress it can, and returns the delay until the next step.
func (r *trialRunner) step(ctx context.Context, h *history.Copy) (time.Duration, error) {
	t := h.Trial
	if r.phase.name != t.Phase || r.phase.retried != t.Retried {
		r.phase = phaseMemory{name: t.Phase, retried: t.Retried, start: time.Now()}
	}

	r.observer.Next()
	if t.Stage() != "" {
		if err := r.watchNodes(); err != nil {
			return 0, err
		}
	}
	if t.Undecided() {
		if problem := r.reasonToAbort(h); problem != nil {
			return 0, r.change(ctx, func(h *history.Copy) error { return r.rejectTrial(h, release.VerdictAborted, problem) })
		}
	}
	if t.Verdict == release.VerdictFailed && r.disturbance != "" { // the effect can show before its cause
		return 0, r.edit(ctx, func(t *release.Trial) {
			t.Verdict = release.VerdictAborted
			t.Problem.Message = plan.Clip(r.disturbance + ", and " + t.Problem.Message)
		})
	}

	switch t.Phase {
	case release.TrialPreparing:
		return r.prepare(ctx, h)
	case release.TrialHolding:
		return 0, r.holdRequests(ctx)
	case release.TrialStopping:
		return r.stopInOrder(ctx, h)
	case release.TrialClosing:
		return 0, r.closeProject(ctx, h)
	case release.TrialSaving:
		return r.awaitSnapshot(ctx, h)
	case release.TrialStarting:
		return r.judgeNew(ctx, h)
	case release.TrialUndoing:
		return r.undoTrial(ctx, h)
	default:
		return r.judgeEarlier(ctx, h)
	}
}

// reasonToAbort returns what keeps an undecided trial from being a fair test, or nil. A failure of the
// leader or of a node may have interrupted a migration, so the trial does not continue after one.
func (r *trialRunner) reasonToAbort(h *history.Copy) *release.Problem {
	t := h.Trial
	halt := h.Run.Halt
	reason := ""
	switch {
	case halt != nil && halt.Service == "":
		return halt // a write was refused, or another command has interfered
	case t.In(release.TrialPreparing):
	case t.Term != r.termID():
		reason = r.describeNewTerm()
	case r.disturbance != "":
		reason = r.disturbance
	case t.In(release.TrialStarting) && r.hasWayBack(h):
		reason = r.cfg.TrialVolumes.FillingDisk(h.Namespace, t.Claims)
	}
	if reason == "" {
		return nil
	}
	return &release.Problem{Cause: release.CauseInterrupted, Message: plan.Clip(reason)}
}

// describeNewTerm returns why another term has begun since the trial paused the project.
func (r *trialRunner) describeNewTerm() string {
	nodes := r.term.Store.List(object.KindNode, "", "")
	if len(nodes) == 1 {
		return "node " + nodes[0].Key.Name + " or its agent restarted during the trial"
	}
	return "the cluster lost its leader during the trial"
}

// watchNodes notices when a node that has run one of the project's Pods fails or reboots.
func (r *trialRunner) watchNodes() error {
	names := slices.Sorted(maps.Keys(r.boots))
	for _, pod := range r.projectPods() {
		if pod.Node != "" && !pod.Deleting && !slices.Contains(names, pod.Node) {
			names = append(names, pod.Node)
		}
	}

	for _, name := range names {
		obj, err := r.observer.Get(state.Key{Kind: object.KindNode, Name: name})
		if err != nil {
			return err
		}
		node, exists := obj.(*corev1.Node)
		if !exists || !r.isReady(name) {
			r.disturbance = "node " + name + " failed during the trial"
			continue
		}

		boot := node.Status.NodeInfo.BootID
		if earlier, known := r.boots[name]; known && earlier != boot {
			r.disturbance = "node " + name + " rebooted during the trial"
		}
		r.boots[name] = boot
	}
	return nil
}

func (r *trialRunner) isReady(name string) bool {
	r.term.Cache.Lock()
	defer r.term.Cache.Unlock()
	node := r.term.Cache.Nodes[name]
	return node != nil && node.Ready == corev1.ConditionTrue && !node.GoingDown()
}

// projectPods returns the project's unfinished Pods.
func (r *trialRunner) projectPods() []*cache.Pod {
	namespace := r.key.Namespace
	return r.live.UnfinishedPods(namespace, func(pod *cache.Pod) bool { return pod.Labels[release.LabelProject] == namespace })
}

// change stores a change of the History, unless the trial has left the phase of the present step.
func (r *trialRunner) change(ctx context.Context, change func(*history.Copy) error) error {
	return r.histories.Update(ctx, r.key, func(h *history.Copy) error {
		if !r.owns(h) || h.Trial.Phase != r.phase.name {
			return nil
		}
		if err := change(h); err != nil {
			return err
		}
		return r.histories.CommitTrial(ctx, h)
	})
}

// edit is like change for the trial alone.
func (r *trialRunner) edit(ctx context.Context, edit func(*release.Trial)) error {
	return r.change(ctx, func(h *history.Copy) error {
		edit(h.Trial)
		return nil
	})
}

func (r *trialRunner) enter(ctx context.Context, phase release.TrialPhase) error {
	return r.edit(ctx, func(t *release.Trial) { trial.EnterPhase(t, phase) })
}

func (r *trialRunner) abort(ctx context.Context, reason string) error {
	return r.change(ctx, func(h *history.Copy) error { return r.abortTrial(h, reason) })
}

// showWait records the reason for a wait, if it is new.
func (r *trialRunner) showWait(ctx context.Context, t *release.Trial, reason string) error {
	if t.Waiting == plan.Clip(reason) {
		return nil
	}
	return r.edit(ctx, func(t *release.Trial) { t.Waiting = plan.Clip(reason) })
}

// call runs a request to the nodes. It cancels that after a timeout, or when the phase ends.
func (r *trialRunner) call(ctx context.Context, timeout time.Duration, request func(context.Context, string) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	watch := r.term.Store.Changed(state.Selector{Kind: release.KindHistory, Namespace: r.key.Namespace})
	defer watch.Close()

	done := make(chan error, 1)
	go func() { done <- request(ctx, r.key.Namespace) }()
	for {
		select {
		case err := <-done:
			return err
		case <-watch.C():
		}

		h, err := r.histories.Read(r.key)
		if err != nil || !r.owns(h) || h.Trial.Phase != r.phase.name {
			cancel()
		}
	}
}
