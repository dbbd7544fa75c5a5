package releasewatch

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/network/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// onTrial reports whether the release runs as a trial. The leader then judges all services, and the
// watcher only reports.
func (w *watcher) onTrial() bool { return w.last.GetTrial() != nil }

// showTrial prints the activity of a trial, and follows the output of its migrations.
func (w *watcher) showTrial(ctx context.Context) {
	if w.Waiter.Disabled {
		return
	}
	if !w.PrintsActivity {
		w.Waiter.Progress.Done("project "+w.Waiter.Cluster.Namespace, w.last.GetActivity())
	}

	if w.last.GetTrial().GetUndone() { // the Jobs have been deleted
		for service := range w.active {
			w.unfollow(service)
		}
		return
	}
	for _, service := range w.last.GetServices() {
		if w.showsOutput(service) && service.GetWorkload() != nil && !w.followed[service.GetName()] {
			w.follow(ctx, service)
		}
	}
}

// trialLimit is silenceLimit for a trial. A trial has its own deadlines, so only an explicit timeout applies.
func (w *watcher) trialLimit() time.Duration {
	switch {
	case w.last.GetDone():
		return verdictDelay // for the rest of a migration's output
	case w.DefaultTimeout, w.Waiter.Timeout <= 0:
		return 0
	}
	return max(time.Nanosecond, w.Waiter.Timeout-time.Since(w.start))
}

// trialVerdict is verdict for a trial.
func (w *watcher) trialVerdict() error {
	subject := "project " + w.Waiter.Cluster.Namespace
	failure := w.last.GetFailure()
	switch {
	case !w.last.GetDone() && w.Waiter.Disabled:
		w.Waiter.Progress.Done(subject, "the trial continues in the cluster; "+w.statusHint())
		return nil
	case !w.last.GetDone():
		message := "stopped waiting; the trial continues in the cluster (" + w.last.GetActivity() + ")"
		return &clierr.Failure{Message: message, Hint: w.statusHint(), Code: clierr.ExitNotConverged}
	case failure == nil:
		for _, remark := range w.last.GetTrial().GetRemarks() {
			w.Waiter.Progress.Done(subject, textutil.Sanitize(remark))
		}
		w.Waiter.Progress.Done(subject, "the trial passed"+w.describePause())
		return nil
	}

	PrintTrialLog(w.Waiter.Session.Stderr, w.last)
	code := int(failure.GetInfo().GetExitCode())
	return clierr.Join([]error{
		&clierr.Failure{Message: failure.GetMessage(), Code: code},
		&clierr.Failure{Message: w.last.GetSummary() + w.describePause(), Hint: failure.GetInfo().GetHint(), Code: code},
	})
}

func (w *watcher) describePause() string {
	paused := time.Duration(w.last.GetTrial().GetPausedMs()) * time.Millisecond
	if paused == 0 {
		return ""
	}
	return "; " + route.DescribePause(paused.Round(100*time.Millisecond))
}

// PrintTrialLog prints the last log lines of the service that has failed its trial, if there are any.
func PrintTrialLog(w io.Writer, progress *skeinv1.ReleaseProgress) {
	log := progress.GetTrial().GetLog()
	if len(log) == 0 {
		return
	}

	fmt.Fprintf(w, "last log lines of %s:\n", textutil.Sanitize(progress.GetFailure().GetService()))
	for line := range strings.SplitSeq(strings.Join(log, "\n"), "\n") {
		fmt.Fprintf(w, "  %s\n", textutil.Sanitize(line))
	}
}
