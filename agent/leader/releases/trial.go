package releases

import (
	"context"
	"reflect"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// A trialRunner observes one trial for package trial, and carries out its decisions. Tasks run without
// the project's lock. The services are started by an ordinary run, and the data returns by an ordinary undo.
type trialRunner struct {
	*Controller
	key      state.Key // of the History
	id       string
	observer *observe.Observer
	nodes    *observe.NodeWatch
	phase    phaseMemory
}

// phaseMemory is what a trialRunner forgets when the phase changes.
type phaseMemory struct {
	name    release.TrialPhase
	resumed int // see release.Trial
	start   time.Time

	results map[trial.Task]trial.Result
	judge   *judge.Judge
	passes  int
}

func (c *Controller) newTrialRunner(h *history.Copy) *trialRunner {
	observer := c.live.NewObserver(h.Namespace)
	return &trialRunner{Controller: c, key: h.Key(), id: h.Trial.ID, observer: observer, nodes: observer.WatchNodes()}
}

// inPhase reports whether a History still has the trial and the phase that r remembers.
func (r *trialRunner) inPhase(h *history.Copy) bool {
	t := h.Trial
	return t.In(r.phase.name) && t.ID == r.id && t.Resumed == r.phase.resumed && r.live.HasNamespace(h.Namespace)
}

// step advances the trial until it must wait or leaves its phase, and returns the delay until the next step.
func (r *trialRunner) step(ctx context.Context, h *history.Copy) (time.Duration, error) {
	if h.Trial.Resumed != r.phase.resumed { // the trial has dealt with the last disturbance
		r.nodes = r.observer.WatchNodes()
	}
	if !r.inPhase(h) {
		r.phase = phaseMemory{name: h.Trial.Phase, resumed: h.Trial.Resumed, start: time.Now(), results: map[trial.Task]trial.Result{}}
	}
	r.observer.Next()

	for {
		h, actions, err := r.decide(ctx)
		if err != nil {
			r.forgetHealth()
			return 0, err
		}
		if actions.Task == "" {
			for _, task := range actions.Repeat {
				delete(r.phase.results, task)
			}
			return actions.Delay, nil
		}

		result, err := r.perform(ctx, h, actions)
		if err != nil {
			return 0, err
		}
		result.At = time.Since(r.phase.start)
		r.phase.results[actions.Task] = result
	}
}

// forgetHealth drops the results that found the project healthy, because they are outdated when a step is
// retried. A failure stays, because the judge reports a crash only once.
func (r *trialRunner) forgetHealth() {
	delete(r.phase.results, trial.Examine)
	delete(r.phase.results, trial.FindBlocked)
	if r.phase.results[trial.Judge].Judgment.Verdict == release.VerdictPassed {
		delete(r.phase.results, trial.Judge)
	}
}

// decide stores the next state of the trial, and returns it. It returns no actions if a request has ended
// the phase meanwhile.
func (r *trialRunner) decide(ctx context.Context) (next *history.Copy, actions trial.Actions, err error) {
	err = r.histories.Update(ctx, r.key, func(h *history.Copy) error {
		actions = trial.Actions{}
		if !r.inPhase(h) {
			return nil
		}

		seen, err := r.observe(h)
		if err != nil {
			return err
		}
		next = &history.Copy{}
		next.History, actions = trial.Next(h.History, seen)
		if reflect.DeepEqual(next.History, h.History) {
			return nil
		}
		return r.histories.CommitTrial(ctx, next, actions)
	})
	return next, actions, err
}

func (r *trialRunner) observe(h *history.Copy) (trial.Observed, error) {
	t := h.Trial
	if t.Stage() != "" {
		if err := r.nodes.Check(); err != nil {
			return trial.Observed{}, err
		}
	}

	seen, err := r.live.Trial(h.History)
	seen.Elapsed = time.Since(r.phase.start)
	seen.Results = r.phase.results
	seen.Term = r.termID()
	seen.Disturbance = r.nodes.Disturbance
	if t.In(release.TrialStarting) {
		seen.FillingDisk = r.cfg.TrialVolumes.FillingDisk(h.Namespace, t.Claims)
	}
	return seen, err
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
		if err != nil || !r.inPhase(h) {
			cancel()
		}
	}
}
