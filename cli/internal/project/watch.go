package project

import (
	"context"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/jobs"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/reservation"
	"github.com/skein-dev/skein/cli/internal/releasewatch"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/signals/interrupt"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// watch prints the results of a submission as the cluster produces them, and waits for its objects.
func (r *release) watch(ctx context.Context, m *manifest.Manifest, results *resultPrinter, resp *skeinv1.SubmitReleaseResponse) error {
	if r.changesNothing(results, resp) {
		fmt.Fprintf(r.Stdout, "project %s unchanged\n", textutil.Sanitize(r.cluster.Namespace))
		results.expected = nil
		r.reservation.Wait.OmitReady = true
	}
	results.printUnchanged()

	if resp.GetId() != r.reservation.ID {
		results.printRest()
	}
	if resp.GetId() == "" {
		err := m.Finish(ctx, r.Session, r.opt.Results, r.reservation.Wait, resp.GetApplied())
		if err == nil {
			r.reservation.Confirm(ctx)
		}
		return err
	}

	watch := releasewatch.Options{
		Waiter: r.reservation.Wait, ID: resp.GetId(), DefaultTimeout: !r.opt.TimeoutSet, FollowJob: r.followJob, ContinueHint: continueCommand(r.opt),
	}
	if resp.GetId() == r.reservation.ID {
		watch.OnProgress = results.printProgress
	}

	last, err := releasewatch.Watch(ctx, watch)
	if last.GetFailure().GetNoSnapshot() && resp.GetId() == r.reservation.ID && ctx.Err() == nil {
		return &noSnapshotError{error: locateAll(m, err), reason: last.GetFailure().GetMessage()}
	}
	if err != nil {
		return r.cancelIfInterrupted(ctx, locateAll(m, err))
	}

	if last.GetTrial() != nil && !last.GetDone() {
		return nil // with --no-wait; the other results are not true yet
	}

	results.forgetKept(last)
	results.printRest()
	if err := m.Finish(ctx, r.Session, r.opt.Results, r.reservation.Wait, results.remaining(last)); err != nil {
		return err
	}
	if last.GetNumber() > 0 && resp.GetId() == r.reservation.ID && !r.opt.Quiet() {
		fmt.Fprintf(r.Stderr, "release %d of project %s recorded\n", last.GetNumber(), textutil.Sanitize(r.cluster.Namespace))
	}
	return nil
}

// changesNothing reports whether one line can stand for all results of a submission.
func (r *release) changesNothing(results *resultPrinter, resp *skeinv1.SubmitReleaseResponse) bool {
	if resp.GetId() != "" || r.opt.Results.Format != "" {
		return false
	}
	return !slices.ContainsFunc(results.expected, func(applied *skeinv1.Applied) bool { return applied.GetAction() != "unchanged" })
}

func locateAll(m *manifest.Manifest, err error) error {
	var located []error
	for _, one := range clierr.Flatten(err) {
		located = append(located, m.Locate(one))
	}
	return clierr.Join(located)
}

// continueCommand returns the hint for a release that has stopped.
func continueCommand(opt *options.Options) string {
	var extra []string
	if opt.Pull {
		extra = append(extra, "--pull")
	}
	if opt.Prune {
		extra = append(extra, "--prune")
	}
	return `to continue, run "` + opt.ApplyCommand(extra...) + `"`
}

func (r *release) followJob(ctx context.Context, job *skeinv1.Applied) error {
	return jobs.Stream(ctx, r.opt, r.cluster, job)
}

// cancelIfInterrupted cancels the remaining steps of a release if the user has pressed Ctrl-C. It
// returns the error to report.
func (r *release) cancelIfInterrupted(ctx context.Context, err error) error {
	if !interrupt.ByUser(ctx) {
		return err
	}

	ctx, cancel := interrupt.Cleanup(ctx, reservation.CallTimeout)
	defer cancel()
	resp, cancelErr := r.cluster.CancelRelease(client.Idempotent(ctx), &skeinv1.CancelReleaseRequest{Namespace: r.cluster.Namespace, Id: r.reservation.ID})
	if cancelErr != nil {
		r.Warn([]string{"cannot cancel the release: " + clierr.From(cancelErr).Message})
	}
	if resp.GetSummary() == "" {
		return err
	}

	outcome := &clierr.Failure{Message: resp.GetSummary(), Hint: continueCommand(r.opt), Code: clierr.ExitCanceled}
	if r.onTrial {
		outcome.Message = "the cluster is undoing the trial: " + resp.GetSummary()
		outcome.Hint = `to follow it, run "skein rollout status -w -n ` + r.cluster.Namespace + `"`
	}
	return clierr.Join([]error{&clierr.Failure{Message: "interrupted", Code: clierr.ExitCanceled}, outcome})
}
