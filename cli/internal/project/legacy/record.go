package legacy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/preflight"
	"github.com/skein-dev/skein/cli/internal/project/reservation"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const snapshotPoll = 50 * time.Millisecond

// A recorder reports the beginning and the end of a client-side apply to the leader.
type recorder struct {
	*reservation.Reservation
	opt     *options.Options
	cluster *client.Cluster
	changes bool
	commit  *skeinv1.GitCommit
}

// around records a release around apply, if the apply changes the project.
func (r *recorder) around(ctx context.Context, project *compose.Manifest, apply func(context.Context) error) error {
	if r.Denied && r.changes {
		r.Warn([]string{"this release is not recorded and cannot be undone, because you may not list and patch all Deployments of the project"})
	}
	if !r.Granted {
		return apply(ctx)
	}

	whileHeld := r.Context()
	if r.changes {
		r.commit = convert.GitCommit(whileHeld, project.Source)
	}
	err := r.begin(whileHeld)
	if err == nil {
		err = apply(whileHeld)
	}
	if lost, ok := errors.AsType[*clierr.Failure](context.Cause(whileHeld)); ok && err != nil {
		r.end(ctx, skeinv1.ReleaseOutcome_RELEASE_OUTCOME_UNSPECIFIED)
		return lost
	}

	resp := r.end(ctx, r.Outcome(err))
	r.report(resp, err)
	return err
}

// begin returns once the snapshots of the project's volumes are taken, or have failed. The leader
// limits that wait.
func (r *recorder) begin(ctx context.Context) error {
	request := r.Request(skeinv1.ReleaseStep_RELEASE_STEP_BEGIN)
	request.Changes = r.changes
	request.Commit = r.commit

	start := time.Now()
	announced := false
	for {
		resp, err := r.cluster.RecordRelease(client.Idempotent(ctx), request)
		switch {
		case err != nil:
			return err
		case resp.GetHeldBy() != "":
			return reservation.TakenOver(resp.GetHeldBy())
		case !resp.GetPending():
			r.Warn(resp.GetWarnings())
			return nil
		case !announced && time.Since(start) > 2*time.Second && !r.opt.Quiet():
			announced = true
			fmt.Fprintln(r.Stderr, "note: waiting for a snapshot of the project's volumes")
		}

		if !client.Sleep(ctx, snapshotPoll) {
			return ctx.Err()
		}
	}
}

// end returns nil if the outcome cannot be recorded.
func (r *recorder) end(ctx context.Context, outcome skeinv1.ReleaseOutcome) *skeinv1.RecordReleaseResponse {
	resp, err := r.End(ctx, &skeinv1.RecordReleaseRequest{Outcome: outcome, Changes: r.changes, Commit: r.commit})
	if err != nil && r.changes {
		r.Warn([]string{"cannot record the outcome of the release: " + clierr.From(err).Message})
	}
	return resp
}

// report prints the leader's answer to the end of an apply that has returned err.
func (r *recorder) report(resp *skeinv1.RecordReleaseResponse, err error) {
	r.Warn(resp.GetWarnings())
	if err == nil && r.changes && resp.GetNumber() > 0 && !r.opt.Quiet() {
		fmt.Fprintf(r.Stderr, "release %d of project %s recorded\n", resp.GetNumber(), textutil.Sanitize(r.cluster.Namespace))
	}

	// The error of a completed rollback already has the warning.
	if resp.GetDataWarning() != "" && err != nil && clierr.From(err).Code != clierr.ExitRolledBack {
		r.Warn([]string{resp.GetDataWarning()})
		fmt.Fprintf(r.Stderr, "hint: %s\n", textutil.Sanitize(r.Qualify(resp.GetDataHint())))
	}
}

// changesProject reports whether an apply changes a project, given the results of its dry run. That
// run also lists objects as pruned that the apply keeps. The Namespace only records where the files
// are, which differs between checkouts.
func changesProject(checked []*skeinv1.Applied, obsolete preflight.Obsolete, prune bool) bool {
	return len(obsolete.Ports)+len(obsolete.Files) > 0 || slices.ContainsFunc(checked, func(applied *skeinv1.Applied) bool {
		kind := applied.GetObject().GetKind()
		if applied.GetAction() == "pruned" {
			return prune || kind == "job"
		}
		return applied.GetAction() != "unchanged" && kind != "namespace"
	})
}
