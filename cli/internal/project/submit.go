package project

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/project/jobs"
	"github.com/skein-dev/skein/cli/internal/project/lifecycle"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/outage"
	"github.com/skein-dev/skein/cli/internal/project/preflight"
	"github.com/skein-dev/skein/cli/internal/project/reservation"
	"github.com/skein-dev/skein/cli/internal/project/variables"
	"github.com/skein-dev/skein/cli/internal/project/volumes"
	"github.com/skein-dev/skein/cli/internal/releasewatch"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A release is an apply that the cluster runs.
type release struct {
	*cmdutil.Session
	opt         *options.Options
	cluster     *client.Cluster
	reservation *reservation.Reservation
	onTrial     bool // the cluster has accepted it as a trial
}

// submit uploads a project that has passed the dry run, hands it to the cluster and watches the release.
func (r *release) submit(ctx context.Context, m *manifest.Manifest, request *skeinv1.ApplyRequest, obsolete preflight.Obsolete) error {
	reportOutages := outage.Watch(ctx, r.opt, r.cluster, m.Project)
	variables.Prune(ctx, r.opt, r.cluster, m)

	existing, err := localfiles.ProjectJobs(ctx, r.cluster)
	if err != nil {
		return err
	}
	reruns := jobs.RerunReasons(m.Project, existing)

	submission, err := r.upload(ctx, m, request, obsolete, existing)
	if err != nil {
		return err
	}

	kills := lifecycle.WatchKills(ctx, r.cluster)
	resp, err := r.send(ctx, m, submission)
	if err != nil {
		return err
	}

	r.onTrial = resp.GetPlan().GetTrial()
	if !r.onTrial { // its result names the services that it has killed
		defer kills.Warn(ctx, r.Session)
	}
	manifest.WarnOnce(r.Session, m, resp.GetWarnings())
	if !r.opt.Quiet() {
		releasewatch.PrintImages(r.Stderr, resp.GetPlan())
		noteNoTrial(r.opt, resp.GetPlan())
	}
	releasewatch.NoteUnsavedData(r.Stderr, resp.GetPlan())
	r.WarnIfNew(directoryWarnings(resp)...)
	r.warnAboutCoverage(m.Project, resp.GetCoverage())
	defer r.warnAboutNewClaims(ctx, resp.GetCoverage())

	results := &resultPrinter{release: r, m: m, files: submission.GetFiles(), expected: resp.GetApplied(), reruns: reruns}
	if err := r.watch(ctx, m, results, resp); err != nil {
		return err
	}
	if !r.onTrial { // its requests wait instead
		reportOutages()
	}
	return nil
}

// send returns a *reservation.BusyError if other work keeps the cluster from accepting a submission.
func (r *release) send(ctx context.Context, m *manifest.Manifest, submission *skeinv1.SubmitReleaseRequest) (*skeinv1.SubmitReleaseResponse, error) {
	resp, err := r.cluster.SubmitRelease(client.Idempotent(ctx), submission)
	switch {
	case err != nil:
		return nil, r.cancelIfInterrupted(ctx, m.Locate(err))
	case resp.GetHeldBy() != "":
		return nil, &reservation.BusyError{Owner: resp.GetHeldBy(), Hint: resp.GetHeldHint()}
	case resp.GetBaseMoved():
		return nil, &reservation.BusyError{Owner: "another release"}
	}
	return resp, nil
}

// upload gives new volumes their data, sends the edited files, and returns the request for the release.
func (r *release) upload(ctx context.Context, m *manifest.Manifest, request *skeinv1.ApplyRequest, obsolete preflight.Obsolete, existingJobs []compose.Object) (*skeinv1.SubmitReleaseRequest, error) {
	newClaims, err := volumes.Fill(ctx, r.opt, r.cluster, m, request)
	if err != nil {
		return nil, err
	}

	submission, err := newSubmission(ctx, r.opt, r.cluster, m, request, obsolete, existingJobs)
	if err != nil {
		return nil, err
	}
	submission.Id = r.reservation.ID
	submission.Base = r.reservation.Base
	submission.NewClaims = newClaims
	submission.AllowNoSnapshot = r.opt.AllowNoSnapshot
	submission.Unordered = r.reservation.Wait.Disabled && !r.opt.Trial
	submission.Commit = convert.GitCommit(ctx, m.Project.Source)
	if usesTrials(r.opt, m.Project) {
		submission.Coverage = m.Project.Trial.Options()
	}

	if len(submission.GetFiles()) == 0 {
		return submission, nil
	}
	return submission, localfiles.Upload(ctx, r.cluster, m.Project.LocalCopies, submission.GetFiles())
}

// newSubmission describes the desired state of a project. It changes no service and no volume.
func newSubmission(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest, obsolete preflight.Obsolete, existingJobs []compose.Object) (*skeinv1.SubmitReleaseRequest, error) {
	moved, err := preflight.MovedConfigMaps(ctx, opt, cluster, m)
	if err != nil {
		return nil, err
	}

	checker := localfiles.Checker{Session: opt.Session, Cluster: cluster, DryRun: request.GetDryRun()}
	files, err := localfiles.Edits(ctx, checker, m.Project.LocalCopies)
	if err != nil {
		return nil, err
	}

	return &skeinv1.SubmitReleaseRequest{
		Apply: manifest.NewRequest(m, request), Files: files, Dependencies: dependenciesOf(m), Trial: trialOptions(opt, m.Project),
		Remove: slices.Concat(obsolete.Ports, obsolete.Files, obsolete.Pruned, jobs.Replaced(m.Project, existingJobs), moved), Prune: opt.Prune,
	}, nil
}

func dependenciesOf(m *manifest.Manifest) (list []*skeinv1.ServiceDependency) {
	project := m.Project
	for _, service := range manifest.Services(m) {
		for _, d := range project.Dependencies(service) {
			list = append(list, &skeinv1.ServiceDependency{
				Service: project.Workload(service).App(), On: project.Workload(d.On).App(), Container: d.Container,
				Condition: string(d.Condition), Optional: d.Optional, TimeoutMs: d.Timeout.Milliseconds(), FromSidecar: d.FromSidecar,
			})
		}
	}
	return list
}
