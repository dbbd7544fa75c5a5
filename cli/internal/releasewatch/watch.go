// Package releasewatch follows a release that the cluster runs, and prints its plan and its progress.
package releasewatch

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// verdictDelay is how long one source of a failure waits for the other: the leader decides the
	// outcome, and the wait for a workload has the details.
	verdictDelay = 2 * time.Second
	// noticeDelay is how long a snapshot may take before the wait for it is mentioned.
	noticeDelay = 2 * time.Second

	// startMargin lets the wait for a Job's start time out first, because its error has the reason.
	startMargin = time.Second
)

// Options describes what to watch, and how.
type Options struct {
	Waiter *wait.Waiter // if it is disabled, the watch ends once all objects are written
	ID     string       // empty for the newest release
	// DefaultTimeout is true unless the user has set the timeout. It is then extended by the time that a
	// dependency's health check may take, and does not apply to a trial.
	DefaultTimeout bool
	// UntilWritten ends the watch once all objects are written and the output of all migrations is shown.
	UntilWritten bool
	// PrintsActivity is true if OnProgress prints each activity.
	PrintsActivity bool
	// OnProgress is called for each message. It may be nil.
	OnProgress func(*skeinv1.ReleaseProgress)
	// FollowJob shows the output of a migration until it ends. It may be nil. Without an ID, it is called
	// only in a trial.
	FollowJob func(context.Context, *skeinv1.Applied) error
	// ContinueHint says how to complete a release that has stopped.
	ContinueHint string
	// Undo accepts a service that runs an earlier revision, because the target of an undo may have one.
	Undo bool
	// Warned lists the warnings that have already been printed.
	Warned []string
}

type watcher struct {
	Options
	last  *skeinv1.ReleaseProgress
	start time.Time

	group    sync.WaitGroup
	followed map[string]bool
	active   map[string]context.CancelFunc // by service
	errs     map[string]error
	results  chan result
	slots    chan struct{} // has an element for each service whose streams are open
}

type result struct {
	service string
	err     error
}

// Watch follows a release until its outcome is known or a wait times out. It returns the last message,
// which may be nil, and an error unless the release has succeeded.
func Watch(ctx context.Context, opt Options) (*skeinv1.ReleaseProgress, error) {
	w := &watcher{
		Options: opt, start: time.Now(), followed: map[string]bool{},
		active: map[string]context.CancelFunc{}, errs: map[string]error{}, results: make(chan result),
		slots: make(chan struct{}, wait.MaxWaits),
	}

	scoped, cancel := context.WithCancel(ctx)
	err := w.run(scoped)
	cancel()
	w.group.Wait()

	if ctx.Err() != nil {
		return w.last, &clierr.Failure{Message: "stopped waiting; the release continues in the cluster", Hint: w.statusHint(), Code: clierr.ExitCanceled}
	}
	if err != nil {
		return w.last, w.lostContact(err)
	}
	return w.last, w.verdict(ctx)
}

func (w *watcher) run(ctx context.Context) error {
	messages := make(chan *skeinv1.ReleaseProgress)
	broken := make(chan error, 1)
	w.group.Go(func() { broken <- w.receive(ctx, messages) })

	notice := time.After(noticeDelay)
	for !w.finished() {
		var timeout <-chan time.Time
		if limit := w.silenceLimit(); limit > 0 {
			timeout = time.After(limit)
		}

		select {
		case message := <-messages:
			w.handle(ctx, message)
		case r := <-w.results:
			w.record(r)
		case <-notice:
			w.noteSnapshot()
		case err := <-broken:
			if err != nil {
				return err
			}
		case <-timeout:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// receive passes on the release's messages up to the last one, across changes of the leader.
func (w *watcher) receive(ctx context.Context, messages chan<- *skeinv1.ReleaseProgress) error {
	request := &skeinv1.WatchReleaseRequest{Namespace: w.Waiter.Cluster.Namespace, Id: w.ID}
	return wait.Reconnect(ctx, w.Waiter.Session, func(ctx context.Context, alive func()) error {
		stream, err := w.Waiter.Cluster.WatchRelease(ctx, request)
		if err != nil {
			return err
		}
		defer func() { _ = stream.Close() }() // Receive reports any error

		for {
			message, err := stream.Receive()
			if err != nil {
				return err
			}
			alive()
			request.Id = message.GetId()

			select {
			case messages <- message:
			case <-ctx.Done():
				return ctx.Err()
			}
			if message.GetDone() {
				return nil
			}
		}
	})
}

func (w *watcher) handle(ctx context.Context, message *skeinv1.ReleaseProgress) {
	first := w.last == nil
	w.last = message

	for _, text := range message.GetWarnings() {
		if !slices.Contains(w.Warned, text) {
			w.Warned = append(w.Warned, text)
			w.Waiter.Session.Warn([]string{text})
		}
	}
	if first && message.GetDone() && w.ID == "" {
		return // the workloads may have changed since
	}

	if w.OnProgress != nil {
		w.OnProgress(message)
	}
	if w.onTrial() {
		w.showTrial(ctx)
		return
	}
	if !first {
		w.noteSnapshot()
	}

	for _, service := range message.GetServices() {
		if !w.matters(service) {
			w.unfollow(service.GetName())
		} else if service.GetWorkload() != nil && !w.followed[service.GetName()] {
			w.follow(ctx, service)
		}
	}
}

func (w *watcher) noteSnapshot() {
	if w.last.GetAwaitsSnapshot() && !w.onTrial() {
		w.Waiter.Progress.Done("project "+w.Waiter.Cluster.Namespace, w.last.GetActivity())
	}
}

// matters reports whether the state of a service can still add to the result.
func (w *watcher) matters(service *skeinv1.ReleaseService) bool {
	if w.Waiter.Disabled {
		return false
	}
	if w.UntilWritten && w.last.GetWritten() && !w.showsOutput(service) {
		return false
	}
	if service.GetExcused() {
		return service.GetMigration() && service.GetState() == stateFailed // for its output
	}

	failed := service.GetState() == stateFailed || service.GetName() == w.last.GetFailure().GetService()
	decided := w.last.GetDone() && w.last.GetFailure() != nil
	return failed || !decided
}

// follow shows the progress of a service's workload.
func (w *watcher) follow(ctx context.Context, service *skeinv1.ReleaseService) {
	waiter := *w.Waiter
	if w.DefaultTimeout {
		waiter.Timeout += time.Duration(service.GetHealthTimeoutMs()) * time.Millisecond
	}

	showsOutput := w.showsOutput(service)
	onTrial := w.onTrial()
	own, cancel := context.WithCancel(ctx)
	w.followed[service.GetName()] = true
	w.active[service.GetName()] = cancel

	w.group.Go(func() {
		defer cancel()
		queued := time.Now()
		select {
		case w.slots <- struct{}{}:
			defer func() { <-w.slots }()
		case <-own.Done():
			return
		}
		waiter.Timeout = max(waiter.Timeout-time.Since(queued), min(waiter.Timeout, wait.LastCheck))

		workload := &skeinv1.Applied{Object: service.GetWorkload(), Awaitable: true}
		r := result{service: service.GetName()}

		if showsOutput {
			r.err = w.followJob(own, workload, onTrial)
		} else {
			r.err = waiter.All(own, []*skeinv1.Applied{workload}, false)
		}

		select {
		case w.results <- r:
		case <-own.Done():
		}
	})
}

// followJob shows the output of a migration. Only an explicit timeout ends that, and trialLimit applies
// it to a trial.
func (w *watcher) followJob(ctx context.Context, job *skeinv1.Applied, onTrial bool) error {
	if onTrial || w.DefaultTimeout || w.Waiter.Timeout <= 0 {
		return w.FollowJob(ctx, job)
	}

	limited, cancel := context.WithTimeout(ctx, w.Waiter.Timeout+startMargin)
	defer cancel()
	err := w.FollowJob(limited, job)
	if err == nil || limited.Err() == nil {
		return err
	}

	message := fmt.Sprintf("%s has not finished after %s; the release continues in the cluster", resource.FormatRef(job.GetObject()), w.Waiter.Timeout)
	return &clierr.Failure{Message: message, Hint: w.statusHint(), Code: clierr.ExitNotConverged}
}

// showsOutput reports whether a service is followed with FollowJob.
func (w *watcher) showsOutput(service *skeinv1.ReleaseService) bool {
	enabled := w.onTrial() || w.ID != ""
	return enabled && w.FollowJob != nil && service.GetMigration() && service.GetState() != stateUnchanged
}

func (w *watcher) unfollow(service string) {
	if cancel := w.active[service]; cancel != nil {
		cancel()
		delete(w.active, service)
	}
}

func (w *watcher) record(r result) {
	if w.active[r.service] != nil {
		w.errs[r.service] = r.err
	}
	w.unfollow(r.service)
}

// finished reports whether there is nothing left to wait for.
func (w *watcher) finished() bool {
	handedOver := w.last.GetWritten() || w.onTrial()
	if w.Waiter.Disabled && handedOver {
		return true
	}
	ended := w.last.GetDone() || w.UntilWritten && w.last.GetWritten()
	return len(w.active) == 0 && ended
}

// silenceLimit returns how long to wait for the next event, or 0 for no limit.
func (w *watcher) silenceLimit() time.Duration {
	halted := w.last.GetHalted() && w.ID != ""
	failed := w.last.GetDone() && w.last.GetFailure() != nil

	switch {
	case w.onTrial():
		return w.trialLimit()
	case w.last.GetReturning():
		return w.Waiter.Timeout
	case halted, failed:
		return verdictDelay
	case len(w.active) > 0:
		return 0 // each wait has its own timeout
	case len(w.workloadErrors()) > 0:
		return verdictDelay
	}
	return w.Waiter.Timeout
}
