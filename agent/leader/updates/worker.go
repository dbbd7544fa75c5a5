package updates

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/updates/plan"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/autoupdate"
)

const (
	// maxSleep limits how long a jump of the wall clock, or a change that is not watched, goes unnoticed.
	maxSleep     = 10 * time.Minute
	errorBackoff = time.Minute
	checkTimeout = 3 * time.Minute
)

// A worker runs the updates of one project.
type worker struct {
	*Controller
	namespace string
	start     time.Time
	checked   map[string]time.Time // by reference; the stored times can be older
	failures  map[string]int       // see plan.Input
	last      attempt
	coverage  coverageTimer

	// awaitsWorkloads is true while no workload uses a tag of the policy, as during a restore.
	awaitsWorkloads bool
}

func (c *Controller) newWorker(namespace string) *worker {
	return &worker{Controller: c, namespace: namespace, start: c.now(), checked: map[string]time.Time{}, failures: map[string]int{}}
}

func (w *worker) run(ctx context.Context) {
	watch := w.term.Store.Changed(append(selectors(w.namespace),
		state.Selector{Kind: release.KindHistory, Namespace: w.namespace},
		state.Selector{Kind: cluster.KindOrigin},
		state.Selector{Kind: cluster.KindDockerProject, Namespace: w.namespace},
	)...)
	defer watch.Close()

	var kinds []state.Selector
	for _, kind := range observe.WorkloadKinds {
		kinds = append(kinds, state.Selector{Kind: kind, Namespace: w.namespace})
	}
	workloads := w.term.Store.Changed(kinds...)
	defer workloads.Close()

	for ctx.Err() == nil {
		sleep, err := w.sync(ctx)
		switch {
		case controller.IsConflict(err):
			sleep = time.Second
		case err != nil && ctx.Err() == nil:
			w.term.Log.Warn("cannot run automatic updates", "namespace", w.namespace, "err", err)
			sleep = errorBackoff
		}

		var workloadChanged <-chan struct{}
		if w.awaitsWorkloads {
			workloadChanged = workloads.C()
		}

		select {
		case <-ctx.Done():
		case <-watch.C():
		case <-workloadChanged:
		case <-time.After(sleep):
		}
	}
}

// sync takes the project's next step, and returns the delay until another is due.
func (w *worker) sync(ctx context.Context) (time.Duration, error) {
	p, err := w.observe(w.namespace)
	if err != nil {
		return 0, err
	}
	w.awaitsWorkloads = slices.ContainsFunc(p.Images, func(image plan.Image) bool { return len(image.Digests) == 0 })
	if !p.enabled {
		return maxSleep, w.remove(ctx, p)
	}

	sleep := w.refreshCoverage(ctx, p)
	w.recallChecks(p)
	w.recallFailures(p)
	actions := plan.Next(&p.Input, p.state)
	if err := w.save(ctx, p); err != nil {
		return 0, err
	}

	if !actions.Wake.IsZero() {
		sleep = min(sleep, actions.Wake.Sub(w.term.Now()))
	}
	if reference, wait := w.firstCheck(p, actions.Check); reference != "" {
		if wait > 0 {
			return min(sleep, wait), nil
		}
		return 0, w.check(ctx, p, reference)
	}
	if len(actions.Scheduled) == 0 {
		return sleep, nil
	}

	wait, err := w.attempt(ctx, p, actions)
	return min(sleep, wait), err
}

// recallChecks adds the times of the checks that were not worth a write.
func (w *worker) recallChecks(p *project) {
	maps.DeleteFunc(w.checked, func(reference string, _ time.Time) bool { return plan.TagOf(p.state, reference) == nil })
	for reference, at := range w.checked {
		t := plan.TagOf(p.state, reference)
		t.Checked = at
		if t.Error == "" {
			t.Succeeded = at
		}
	}
}

// recallFailures adds the counts of temporary failures. An error from an earlier leader counts as one.
func (w *worker) recallFailures(p *project) {
	p.Failures = map[string]int{}
	for i := range p.state.Tags {
		t := &p.state.Tags[i]
		count, known := w.failures[t.Reference]
		if !known && t.Error != "" {
			count = 1
		}
		p.Failures[t.Reference] = count
	}
	w.failures = p.Failures
}

// firstCheck returns the reference to check next, if any, and the delay until then. An earlier leader
// may have checked it without a write, just before this term.
func (w *worker) firstCheck(p *project, references []string) (first string, wait time.Duration) {
	for _, reference := range references {
		interval := p.image(reference).Interval
		mayBeRecent := interval < timeResolution && w.start.Sub(plan.TagOf(p.state, reference).Checked) < timeResolution+interval
		left := interval - p.Now.Sub(w.start).Abs()
		if !mayBeRecent || left <= 0 || !w.checked[reference].IsZero() {
			return reference, 0
		}
		if first == "" || left < wait {
			first = reference
			wait = left
		}
	}
	return first, wait
}

// check asks the registry about one tag, and stores the result.
func (w *worker) check(ctx context.Context, p *project, reference string) error {
	t := plan.TagOf(p.state, reference)
	result, err := w.query(ctx, p, t)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	result.Err = err
	var temporary *autoupdate.RetryError
	if errors.As(err, &temporary) {
		w.failures[reference]++
	} else {
		w.failures[reference] = 0
	}

	p.Now = w.now()
	plan.Record(&p.Input, t, result)
	plan.Next(&p.Input, p.state)
	if err := w.save(ctx, p); err != nil {
		return err
	}
	w.checked[reference] = p.Now
	return nil
}

func (w *worker) query(ctx context.Context, p *project, t *release.Tag) (result plan.Check, err error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()

	q := autoupdate.Query{Reference: t.Reference, Architectures: p.Architectures}
	q.Keys, err = w.pullKeys(w.namespace, p.users[t.Reference])
	if err != nil {
		return result, err
	}
	result.Digest, err = w.registry.Latest(ctx, q)
	if err != nil || !plan.NeedsVariants(&p.Input, t, result.Digest) {
		return result, err
	}

	result.Running, err = w.registry.Variants(ctx, q, t.Running)
	if err != nil {
		return result, fmt.Errorf("read the running image: %w", err)
	}
	if len(result.Running) == 0 {
		return result, errors.New("the running image supports the architecture of no node")
	}
	result.Next, err = w.registry.Variants(ctx, q, result.Digest)
	if err != nil {
		return result, err
	}
	result.Rejected, err = w.readRejected(ctx, q, t)
	return result, err
}

// readRejected returns plan.Check.Rejected. It omits the images that no longer exist.
func (w *worker) readRejected(ctx context.Context, q autoupdate.Query, t *release.Tag) (map[string]autoupdate.Variants, error) {
	images := map[string]autoupdate.Variants{}
	for _, rejection := range t.Rejected {
		if rejection.Content != "" {
			continue
		}

		variants, err := w.registry.Variants(ctx, q, rejection.Digest)
		var temporary *autoupdate.RetryError
		if errors.As(err, &temporary) {
			return nil, err
		}
		images[rejection.Digest] = variants
	}
	return images, nil
}
