// Package legacy applies a Compose project from the client. Only a cluster below stored format 15
// needs that, or a user who may not reserve the project. In all other cases the leader runs the
// release.
//
// This package gets no new features. Delete it, with launch.Services and volumes.SyncFunc, when the
// CLI no longer supports 0.5.0 clusters and every user who may apply a project may also submit a
// release.
package legacy

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/launch"
	"github.com/skein-dev/skein/cli/internal/project/lifecycle"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/outage"
	"github.com/skein-dev/skein/cli/internal/project/preflight"
	"github.com/skein-dev/skein/cli/internal/project/reservation"
	"github.com/skein-dev/skein/cli/internal/project/variables"
	"github.com/skein-dev/skein/cli/internal/project/volumes"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Apply applies a project from the client, and records the release if the project is reserved.
func Apply(ctx context.Context, opt *options.Options, cluster *client.Cluster, reserved *reservation.Reservation, checked *preflight.Result) error {
	results := variables.WithoutRecord(checked.Response.GetApplied())
	changes := len(checked.Stopped) > 0 || changesProject(results, checked.Obsolete, opt.Prune)

	r := &recorder{Reservation: reserved, opt: opt, cluster: cluster, changes: changes}
	return r.around(ctx, checked.Manifest.Project, func(ctx context.Context) error {
		return applyChecked(ctx, opt, cluster, checked.Manifest, checked.Request, manifest.ActionsByObject(checked.Response), checked.Obsolete)
	})
}

// applyChecked applies a project that has passed the dry run.
func applyChecked(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest, actions map[string]string, obsolete preflight.Obsolete) error {
	reportOutages := outage.Watch(ctx, opt, cluster, m.Project)
	variables.Prune(ctx, opt, cluster, m)
	if err := prepareVolumes(ctx, opt, cluster, m, request, actions); err != nil {
		return err
	}
	mounted, err := preflight.MovedConfigMaps(ctx, opt, cluster, m)
	if err != nil {
		return err
	}
	for _, ref := range obsolete.Files {
		if !slices.ContainsFunc(mounted, func(other *skeinv1.ObjectRef) bool {
			return other.GetName() == ref.GetName() && resource.LookupKind(ref.GetKind()).Name == "ConfigMap"
		}) {
			mounted = append(mounted, ref)
		}
	}
	if len(obsolete.Ports) > 0 { // free the ports first, because another service may now use them
		if err := lifecycle.DeleteAll(ctx, opt, cluster, obsolete.Ports); err != nil {
			return err
		}
	}
	if err := launch.Services(ctx, opt, cluster, m, request, actions); err != nil {
		return err
	}
	if err := manifest.ApplyWith(ctx, opt.Session, opt.Results, cluster, m, request); err != nil {
		return err
	}
	reportOutages()
	if len(mounted) == 0 {
		return nil
	}
	return lifecycle.DeleteAll(ctx, opt, cluster, mounted)
}

// prepareVolumes moves the volumes that services share to one node, and copies local files into
// them. It then stops the workloads that write to a volume and that the manifest replaces. It
// updates actions for the workloads that it deletes.
func prepareVolumes(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest, actions map[string]string) error {
	v, err := volumes.NewSetup(ctx, opt, cluster, m, request)
	if err != nil {
		return err
	}
	if err := v.PrepareAll(ctx, SyncDir); err != nil {
		return err
	}
	return clientSetup{v}.stopReplacedWriters(ctx, actions)
}
