package project

import (
	"context"
	"fmt"
	"io"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/network"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/preflight"
	"github.com/skein-dev/skein/cli/internal/project/reservation"
	"github.com/skein-dev/skein/cli/internal/releasewatch"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// dryRun prints the result that an apply would have for each object.
func dryRun(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) error {
	if request.GetPruneSelector() != "" {
		return manifest.ApplyWith(ctx, opt.Session, opt.Results, cluster, m, request)
	}

	running, err := live.Workloads(ctx, cluster)
	if err != nil {
		return err
	}
	if err := preflight.CheckOrphans(opt, m.Project, running); err != nil {
		return err
	}

	if err := manifest.ApplyWith(ctx, opt.Session, opt.Results, cluster, m, request); err != nil || opt.Results.Format != "" {
		return err
	}
	return printObsolete(ctx, opt, cluster, m, request)
}

// describeNetwork prints the result that an apply would have for the project's network.
func describeNetwork(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) error {
	if err := network.CheckClients(ctx, opt, cluster, m.Project, request.GetForce()); err != nil {
		return err
	}
	results, err := network.DryRun(ctx, cluster, m)
	if err != nil {
		return err
	}

	network.PrintPlan(opt, m)
	for _, applied := range results {
		if opt.Results.Format == "" {
			fmt.Fprintf(opt.Session.Text(), "%s %s (dry run)\n", textutil.Sanitize(resource.FormatRef(applied.GetObject())), textutil.Sanitize(applied.GetAction()))
		}
	}
	return nil
}

// printObsolete prints the obsolete objects that apply would delete.
func printObsolete(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) error {
	deleted, err := preflight.Deletions(ctx, cluster, m, request)
	for _, applied := range deleted {
		fmt.Fprintf(opt.Session.Text(), "%s deleted (dry run)\n", textutil.Sanitize(resource.FormatRef(applied.GetObject())))
	}
	return err
}

// PrintPlan prints what the cluster would do to apply a project, and reports whether that is anything.
// The plan is empty if the cluster does not run releases, or not for this user.
func PrintPlan(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) (changes bool, _ error) {
	resp, err := requestPlan(ctx, opt, cluster, m, request, nil)
	if err != nil {
		return false, err
	}

	releasewatch.PrintPlan(opt.Session.Stderr, resp.GetPlan())
	noteNoTrial(opt, resp.GetPlan())
	return proto.Size(resp.GetPlan()) > 0, nil
}

// describeRelease is like PrintPlan, but also describes the project's later updates.
func describeRelease(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) error {
	if opt.Quiet() && !usesTrials(opt, m.Project) {
		return nil
	}
	resp, err := requestPlan(ctx, opt, cluster, m, request, m.Project.Trial.Options())
	if err != nil {
		return err
	}

	opt.Session.WarnIfNew(directoryWarnings(resp)...)
	if usesTrials(opt, m.Project) {
		opt.Session.Warn(coverageWarnings(m.Project, resp.GetCoverage()))
	}
	if !opt.Quiet() {
		releasewatch.PrintPlan(opt.Session.Stderr, resp.GetPlan())
		noteNoTrial(opt, resp.GetPlan())
		releasewatch.PrintCoverage(opt.Session.Stderr, resp.GetCoverage())
	}
	return nil
}

// checkSubmission returns the cluster's refusal of a trial, or of a release without a reservation. It changes
// and prints nothing.
func checkSubmission(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest, reserved *reservation.Reservation) error {
	if !opt.Trial && reserved.Granted {
		return nil
	}
	defer discardWarnings(opt)()

	submission, err := drySubmission(ctx, opt, cluster, m, request)
	if err != nil {
		return err
	}
	if _, err := cluster.SubmitRelease(client.Idempotent(ctx), submission); err != nil {
		return m.Locate(err)
	}
	return nil
}

// requestPlan submits a dry run. The response is nil if the user may not submit the release. coverage may
// be nil.
func requestPlan(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest, coverage *skeinv1.TrialOptions) (*skeinv1.SubmitReleaseResponse, error) {
	submission, err := drySubmission(ctx, opt, cluster, m, request)
	if err != nil {
		return nil, err
	}
	submission.Coverage = coverage

	resp, err := cluster.SubmitRelease(client.Idempotent(ctx), submission)
	if err != nil && connect.CodeOf(err) != connect.CodePermissionDenied {
		return nil, m.Locate(err)
	}
	return resp, nil
}

func drySubmission(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) (*skeinv1.SubmitReleaseRequest, error) {
	running, err := live.Workloads(ctx, cluster)
	if err != nil {
		return nil, err
	}

	request = proto.CloneOf(request)
	request.Force = true // the caller has reported the conflicts
	request.DryRun = true
	request.Diff = false
	request.Format = skeinv1.Format_FORMAT_UNSPECIFIED
	checked, err := preflight.DryRun(ctx, opt, cluster, m, request, running)
	if err != nil {
		return nil, err
	}

	existingJobs, err := localfiles.ProjectJobs(ctx, cluster)
	if err != nil {
		return nil, err
	}
	return newSubmission(ctx, opt, cluster, checked.Manifest, checked.Request, checked.Obsolete, existingJobs)
}

// compareTimeout limits hasOwnChanges, because the comparison of local files may wait for a trial.
const compareTimeout = 20 * time.Second

// hasOwnChanges reports whether an apply differs from both versions of a trial or an automatic update.
// It reports false after an error, which the apply meets again once it has waited.
func hasOwnChanges(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) bool {
	defer discardWarnings(opt)()
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()

	submission, err := drySubmission(ctx, opt, cluster, m, request)
	if err != nil {
		return false
	}
	submission.Trial = nil // a closed project could not begin another one
	resp, _ := cluster.SubmitRelease(client.Idempotent(ctx), submission)
	return resp.GetOwnChanges()
}

// discardWarnings silences a dry run whose warnings the submission repeats.
func discardWarnings(opt *options.Options) (restore func()) {
	stderr := opt.Session.Stderr
	opt.Session.Stderr = io.Discard
	return func() { opt.Session.Stderr = stderr }
}
