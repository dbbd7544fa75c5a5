package releasewatch

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// States of a service in a release.
const (
	stateUnchanged = "unchanged"
	statePending   = "pending"

	stateUpdated = "updated"
	stateFailed  = "failed"
)

func (w *watcher) statusHint() string {
	return `to follow it, run "skein rollout status -w -n ` + w.Waiter.Cluster.Namespace + `"`
}

// workloadErrors returns the failed waits for workloads, except those that the leader has overruled.
func (w *watcher) workloadErrors() (errs []error) {
	for _, service := range w.last.GetServices() {
		err := w.errs[service.GetName()]
		if err == nil || service.GetExcused() {
			continue
		}

		readyAfterAll := service.GetState() == stateUpdated && clierr.From(err).Code == clierr.ExitNotConverged
		restored := clierr.From(err).Code == clierr.ExitRolledBack && (w.Undo || w.ID == "")
		if !readyAfterAll && !restored {
			errs = append(errs, err)
		}
	}
	return errs
}

func (w *watcher) lostContact(err error) error {
	if w.ID != "" && connect.CodeOf(err) == connect.CodeUnauthenticated {
		hint := `with a valid token, run "skein rollout status -n ` + w.Waiter.Cluster.Namespace + `"`
		return clierr.Join([]error{err, &clierr.Failure{Message: "the release may have stopped halfway", Hint: hint, Code: clierr.ExitForbidden}})
	}
	if !client.IsTransient(err) {
		return err
	}

	f := *clierr.From(clierr.ForObject(err, true)) // the release may have changed objects
	f.Message += "; the cluster continues the release on its own"
	f.Hint = w.statusHint()
	return &f
}

// verdict returns the result of a watch that has ended.
func (w *watcher) verdict(ctx context.Context) error {
	if w.onTrial() {
		return w.trialVerdict()
	}
	if w.last.GetFailure() != nil {
		return w.failure(ctx)
	}

	errs := w.workloadErrors()
	explained := len(errs) > 0 && w.last.GetWritten()
	if w.finished() || explained {
		return clierr.Join(errs)
	}

	message := "stopped waiting; the release continues in the cluster"
	if activity := w.last.GetActivity(); activity != "" {
		message += " (" + activity + ")"
	}
	return clierr.Join(append(errs, &clierr.Failure{Message: message, Hint: w.statusHint(), Code: clierr.ExitNotConverged}))
}

// failure returns the errors of a release that has failed. They all have the leader's exit code.
func (w *watcher) failure(ctx context.Context) error {
	failure := w.last.GetFailure()
	code := int(failure.GetInfo().GetExitCode())
	errs := []error{&clierr.Failure{Message: failure.GetMessage(), Hint: failure.GetInfo().GetHint(), Code: code}}

	warned := false
	if detailed := w.errs[failure.GetService()]; detailed != nil && clierr.From(detailed).Code == code {
		errs[0] = detailed
		warned = code == clierr.ExitRolledBack || strings.Contains(clierr.From(detailed).Message, failure.GetDataWarning())
	}

	for _, service := range w.last.GetServices() {
		err := w.errs[service.GetName()]
		if err != nil && service.GetName() != failure.GetService() && service.GetState() == stateFailed && !service.GetExcused() {
			other := *clierr.From(err)
			other.Code = code
			errs = append(errs, &other)
		}
	}

	if failure.GetDataWarning() != "" && !warned {
		s := w.Waiter.Session
		s.Warn([]string{failure.GetDataWarning()})
		fmt.Fprintf(s.Stderr, "hint: %s\n", textutil.Sanitize(s.Qualify(failure.GetDataHint())))
	}

	if summary := w.last.GetSummary(); summary != "" {
		errs = append(errs, &clierr.Failure{Message: summary, Hint: w.nextStep(ctx), Code: code})
	}
	return clierr.Join(errs)
}

func (w *watcher) nextStep(ctx context.Context) string {
	if w.last.GetReturning() {
		return "the rollback is still in progress; " + w.statusHint()
	}
	if slices.ContainsFunc(w.last.GetServices(), func(s *skeinv1.ReleaseService) bool { return s.GetState() == statePending }) {
		return w.ContinueHint
	}
	if w.last.GetFailure().GetIrreversible() {
		return "" // only an undo with data is safe, and the warning about the data has it
	}
	if w.last.GetOutcome() == stateFailed && w.last.GetNumber() > 1 && !w.Undo {
		return w.undoHint(ctx)
	}
	return ""
}

// undoHint names the last good release, because the default target changes with the next release.
func (w *watcher) undoHint(ctx context.Context) string {
	cluster := w.Waiter.Cluster
	list, _ := cluster.ListReleases(ctx, &skeinv1.ListReleasesRequest{Namespace: cluster.Namespace}) // without it, the user chooses
	for _, r := range list.GetReleases() {
		if r.GetNumber() < w.last.GetNumber() && r.GetOutcome() == "succeeded" {
			return fmt.Sprintf(`to return to the earlier code and keep the data, run "skein rollout undo --to-revision %d -n %s"`, r.GetNumber(), cluster.Namespace)
		}
	}
	return `to choose a release to return to, run "skein rollout history -n ` + cluster.Namespace + `"`
}
