package project

import (
	"context"
	"errors"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/adapt"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/network"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/placement"
	"github.com/skein-dev/skein/cli/internal/project/preflight"
	"github.com/skein-dev/skein/cli/internal/project/preview"
	"github.com/skein-dev/skein/cli/internal/project/reservation"
	"github.com/skein-dev/skein/cli/internal/project/variables"
	"github.com/skein-dev/skein/cli/internal/project/volumes"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Apply applies a converted Compose file. As in Docker Compose, a service waits for its
// dependencies only during the apply. If it restarts later, it does not wait for them again.
func Apply(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) error {
	project := m.Project

	if request.GetPruneSelector() == "" && !request.GetDryRun() {
		// The Job of a one-shot service gets a new name whenever the service changes, so prune the
		// old Jobs.
		request.PruneSelector = compose.Component + "=" + compose.Once + "," + compose.PartOf + "=" + project.Project
	}
	isolation, err := preview.Plan(ctx, opt, cluster, project, request)
	if err != nil {
		return err
	}
	if err := preflight.CheckProject(ctx, opt, cluster, project); err != nil {
		return err
	}
	if request.GetDryRun() {
		isolation.PrintPlan()
		if err := describeNetwork(ctx, opt, cluster, m, request); err != nil {
			return err
		}
		if err := dryRun(ctx, opt, cluster, m, request); err != nil {
			return err
		}
		if err := volumes.WarnAboutSources(ctx, opt, cluster, m); err != nil {
			return err
		}
		opt.Session.WarnIfNew(preflight.UpdateWarnings(ctx, cluster, project)...)
		return describeRelease(ctx, opt, cluster, m, request)
	}

	waiter, err := opt.NewWaiter(cluster)
	if err != nil {
		return err
	}
	queue := reservation.NewQueue(waiter, func(ctx context.Context) bool { return hasOwnChanges(ctx, opt, cluster, m, request) })
	for {
		err := applyReserved(ctx, opt, cluster, m, request, isolation, queue)
		if halted, ok := errors.AsType[*noSnapshotError](err); ok {
			opt, err = halted.askToContinue(opt)
			if err != nil {
				return err
			}
			continue
		}

		busy, refused := errors.AsType[*reservation.BusyError](err)
		if !refused {
			return err
		}
		if err := queue.BackOff(ctx, busy); err != nil {
			return err
		}
	}
}

// applyReserved waits for the project, checks it and applies it. It returns a *reservation.BusyError if other work
// prevents the submission.
func applyReserved(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest, isolation *preview.Preview, queue *reservation.Queue) error {
	reserved, err := queue.Acquire(ctx)
	if err != nil {
		return err
	}
	defer reserved.Close(ctx)
	if err := checkTrialReservation(opt, reserved); err != nil {
		return err
	}

	// The conversion has read the digests, the stored variables, the Jobs and the volumes. Another command
	// has had time to change them during a wait or a build.
	baseMoved := reserved.Granted && reserved.Base != m.Base
	if queue.Waited() || opt.Build || baseMoved {
		m, err = convertAgain(ctx, opt, cluster, m, request)
		if err != nil {
			return err
		}
	}
	if !reserved.Granted {
		reserved.Base = m.Base
	}
	if err := variables.CheckCurrent(ctx, opt, cluster, m.Project); err != nil {
		return err
	}

	running, err := live.Workloads(ctx, cluster)
	if err != nil {
		return err
	}
	if !opt.Prune { // check first, because an orphan may use a port that the project needs
		if err := preflight.CheckOrphans(opt, m.Project, running); err != nil {
			return err
		}
	}

	if err := checkSubmission(ctx, opt, cluster, m, request, reserved); err != nil {
		return err
	}
	checked, err := preflight.DryRun(ctx, opt, cluster, m, request, running)
	if err != nil {
		return err
	}
	if err := network.CheckClients(ctx, opt, cluster, m.Project, request.GetForce()); err != nil {
		return err
	}
	if len(checked.Stopped) > 0 {
		preflight.NoteStarted(opt.Session, checked.Stopped)
	}

	m = checked.Manifest
	m.Warned = map[string]bool{}
	if err := isolation.Start(ctx, m, checked.Request); err != nil {
		return preview.ExplainInterrupt(ctx, err)
	}
	stored, err := network.Store(ctx, opt, cluster, m)
	if err != nil {
		return err
	}
	placed, err := placement.StoreAndReport(ctx, opt, cluster, m)
	if err != nil {
		return err
	}
	printStored(opt, m, append(stored, placed...))

	r := &release{Session: opt.Session, opt: opt, cluster: cluster, reservation: reserved}
	if err := r.submit(ctx, m, checked.Request, checked.Obsolete); err != nil {
		return err
	}

	opt.Session.WarnIfNew(preflight.UpdateWarnings(ctx, cluster, m.Project)...) // new claims have their volumes now
	m.WarnSurvival(ctx, opt.Session, cluster)
	live.RecordShownWarnings(ctx, opt.Session, cluster)
	return nil
}

// convertAgain returns m for the project's present state, and updates request.
func convertAgain(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) (*manifest.Manifest, error) {
	m, err := m.Reconvert(ctx)
	opt.Session.Cluster = cluster // hints use its namespace, and the conversion has opened other clients
	if err != nil {
		return nil, err
	}
	m, err = adapt.ToCluster(ctx, opt, cluster, m)
	if err != nil {
		return nil, err
	}

	request.Manifest = m.Data
	return m, nil
}
