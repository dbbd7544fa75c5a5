package project

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/jobs"
	"github.com/skein-dev/skein/cli/internal/project/oneoff"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/reservation"
	"github.com/skein-dev/skein/cli/internal/releasewatch"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// PrepareRun has the cluster create what a one-off Pod of a service needs, waits for the service's
// dependencies, and returns its workload.
func PrepareRun(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, service string) (map[string]any, error) {
	stdout := opt.Session.Stdout
	opt.Session.Stdout = opt.Session.Stderr // standard output is reserved for the program
	defer func() { opt.Session.Stdout = stdout }()

	waiter, err := opt.NewWaiter(cluster)
	if err != nil {
		return nil, err
	}
	waiter.Disabled = false // --no-wait concerns only the one-off Pod
	queue := reservation.NewQueue(waiter, func(context.Context) bool { return false })

	for {
		part, err := oneoff.Select(ctx, opt, cluster, m, service)
		if err != nil {
			return nil, err
		}

		shown, err := submitPart(ctx, opt, cluster, queue, part, m.Base)
		if err == nil {
			return part.Workload.Fields, part.AwaitDependencies(ctx, shown)
		}
		busy, refused := errors.AsType[*reservation.BusyError](err)
		if !refused {
			return nil, err
		}

		if err := queue.BackOff(ctx, busy); err != nil {
			return nil, err
		}
		m, err = m.Reconvert(ctx)
		opt.Session.Cluster = cluster // see convertAgain
		if err != nil {
			return nil, err
		}
	}
}

// submitPart returns once the cluster has written all objects of a part. The result has the names of the
// Jobs whose output it has shown.
func submitPart(ctx context.Context, opt *options.Options, cluster *client.Cluster, queue *reservation.Queue, part *oneoff.Part, base string) (map[string]bool, error) {
	if !part.Changes {
		return nil, nil
	}

	reserved, err := queue.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer reserved.Close(ctx)
	r := &release{Session: opt.Session, opt: opt, cluster: cluster, reservation: reserved}

	m := part.Manifest
	if reserved.Granted { // a leader of 0.7.0 accepts no submission from other users
		if err := r.checkIdle(ctx, m, part.Request); err != nil {
			return nil, err
		}
	}
	existing, err := localfiles.ProjectJobs(ctx, cluster)
	if err != nil {
		return nil, err
	}
	if err := localfiles.Upload(ctx, cluster, m.Project.LocalCopies, part.Files); err != nil {
		return nil, err
	}

	resp, err := r.send(ctx, m, &skeinv1.SubmitReleaseRequest{
		Id: reserved.ID, Base: cmp.Or(base, reserved.Base), OneOff: true,
		Apply: part.Request, Files: part.Files, Dependencies: dependenciesOf(m), Remove: part.ReplacedJobs(existing),
	})
	if err != nil {
		return nil, err
	}
	manifest.WarnOnce(r.Session, m, resp.GetWarnings())

	results := &resultPrinter{release: r, m: m, files: part.Files, expected: resp.GetApplied(), reruns: jobs.RerunReasons(m.Project, existing)}
	for _, applied := range results.expected {
		if applied.GetAction() == "unchanged" {
			m.Warned[resource.FormatRef(applied.GetObject())] = true
		}
	}
	if resp.GetId() != reserved.ID {
		results.printRest()
		return nil, nil
	}
	return r.watchPart(ctx, results)
}

// checkIdle protects a project from a leader of 0.7.0, which takes a part for an apply, and so would end a
// hold, a stuck undo or another release. Only in those cases does it plan a release for an unchanged project.
func (r *release) checkIdle(ctx context.Context, m *manifest.Manifest, request *skeinv1.ApplyRequest) error {
	onlyNamespace := manifest.NewRequest(manifest.FromDocuments(m.Project, []compose.Document{m.Documents[0]}), request)
	onlyNamespace.DryRun = true

	resp, err := r.cluster.SubmitRelease(client.Idempotent(ctx), &skeinv1.SubmitReleaseRequest{Apply: onlyNamespace, OneOff: true})
	if resp.GetPlan() != nil {
		return &reservation.BusyError{Owner: "another release"}
	}
	return err
}

// watchPart prints the results of a part until all its objects are written. Whether its services then
// become ready matters only as far as the one-off Pod depends on them.
func (r *release) watchPart(ctx context.Context, results *resultPrinter) (shown map[string]bool, _ error) {
	var mu sync.Mutex
	shown = map[string]bool{}
	followJob := func(ctx context.Context, job *skeinv1.Applied) error {
		mu.Lock()
		shown[job.GetObject().GetName()] = true
		mu.Unlock()
		return r.followJob(ctx, job)
	}

	results.printUnchanged()
	last, err := releasewatch.Watch(ctx, releasewatch.Options{
		Waiter: r.reservation.Wait, ID: r.reservation.ID, DefaultTimeout: !r.opt.TimeoutSet, UntilWritten: true,
		OnProgress: results.printProgress, FollowJob: followJob, ContinueHint: continueCommand(r.opt),
	})
	if !last.GetWritten() || ctx.Err() != nil {
		return nil, r.cancelIfInterrupted(ctx, locateAll(results.m, err))
	}

	results.printRest()
	return shown, nil
}
