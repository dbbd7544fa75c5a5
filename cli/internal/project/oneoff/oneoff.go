// Package oneoff prepares a Compose project for "skein run SERVICE".
package oneoff

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/adapt"
	"github.com/skein-dev/skein/cli/internal/project/launch"
	"github.com/skein-dev/skein/cli/internal/project/legacy"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/network"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/placement"
	"github.com/skein-dev/skein/cli/internal/project/preflight"
	"github.com/skein-dev/skein/cli/internal/project/volumes"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Prepare creates the objects that a one-off Pod of a service needs, starts the service's
// dependencies and returns the service's workload. It does not update existing services; only apply
// does that.
func Prepare(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, service string) (map[string]any, error) {
	stdout := opt.Session.Stdout
	opt.Session.Stdout = opt.Session.Stderr // standard output is reserved for the program
	defer func() { opt.Session.Stdout = stdout }()

	workload := *m.Project.Workload(service) // before adapt.ToCluster replaces it with a completed Job
	if workload.Service != service {
		return nil, clierr.Usage("skein exec "+textutil.ShellQuote(service), "%s shares the network of %s and cannot run in a separate Pod", service, workload.Service)
	}
	m, err := adapt.ToCluster(ctx, opt, cluster, m)
	if err != nil {
		return nil, err
	}
	stored, err := network.Store(ctx, opt, cluster, m)
	if err != nil {
		return nil, err
	}
	for _, applied := range stored {
		opt.PrintResult(applied.GetObject(), applied.GetAction())
	}
	if _, err := placement.StoreAndReport(ctx, opt, cluster, m); err != nil {
		return nil, err
	}
	var missing []compose.Object
	existing := map[string]*skeinv1.Applied{}
	for _, name := range m.Project.Graph().Upstream(service) {
		o := *m.Project.Workload(name)
		switch ref := live.ObjectRef(cluster, o); {
		case opt.NoDeps:
		case resource.IsMissing(ctx, cluster, ref):
			missing = append(missing, o)
		default:
			existing[name] = &skeinv1.Applied{Object: ref, Awaitable: true}
		}
	}
	m = neededToRun(ctx, cluster, m, workload, missing)
	request := manifest.NewRequest(m, &skeinv1.ApplyRequest{Namespace: cluster.Namespace})
	actions, err := prepareObjects(ctx, opt, cluster, m, request)
	if err != nil {
		return nil, err
	}
	return workload.Fields, launch.Dependencies(ctx, opt, cluster, m, request, actions, service, existing)
}

// prepareObjects validates part of a project and copies its directories. It returns the actions
// that applying it would take.
func prepareObjects(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) (map[string]string, error) {
	if err := preflight.CheckExternal(ctx, cluster, m.Project); err != nil {
		return nil, err
	}
	check := manifest.NewRequest(m, request)
	check.DryRun = true
	resp, err := cluster.Apply(ctx, check)
	if err != nil {
		return nil, m.Locate(err)
	}
	actions := manifest.ActionsByObject(resp)
	m.Warned = map[string]bool{}
	for name, action := range actions {
		m.Warned[name] = action == "unchanged"
	}
	return actions, volumes.PrepareForRun(ctx, opt, cluster, m, request, legacy.SyncDir)
}

// neededToRun returns the part of a project that a one-off Pod of workload needs. That part has the
// namespace, the missing dependencies, the files and variables of the workload and those
// dependencies, and any missing claims, NetworkPolicies and record of the project's variables.
func neededToRun(ctx context.Context, cluster *client.Cluster, m *manifest.Manifest, workload compose.Object, missing []compose.Object) *manifest.Manifest {
	mounts := append(workload.Mounts(), workload.EnvSecrets()...)
	apps := []string{}
	for _, o := range missing {
		mounts = slices.Concat(mounts, o.Mounts(), o.EnvSecrets())
		apps = append(apps, o.App())
	}
	documents := []compose.Document{m.Documents[0]}
	for i, o := range m.Project.Objects[1:] {
		d := m.Documents[i+1]
		mounted := slices.Contains(mounts, d.Object)
		shared := o.Fields["kind"] == "NetworkPolicy" || d.Object == "secret/"+compose.RecordName
		if mounted && manifest.IsFiles(d) || slices.Contains(apps, o.App()) || (mounted || shared) && resource.IsMissing(ctx, cluster, live.ObjectRef(cluster, o)) {
			documents = append(documents, d)
		}
	}
	project := *m.Project
	project.LocalCopies = slices.DeleteFunc(slices.Clone(project.LocalCopies), func(f compose.LocalCopy) bool {
		return !slices.Contains(mounts, "persistentvolumeclaim/"+f.Claim)
	})
	project.External = slices.DeleteFunc(slices.Clone(project.External), func(e compose.External) bool {
		return !slices.Contains(mounts, resource.LookupKind(e.Kind).Names[0]+"/"+e.Name)
	})
	return manifest.FromDocuments(&project, documents)
}
