// Package oneoff selects the part of a Compose project that "skein run SERVICE" needs, and waits for the
// service's dependencies.
package oneoff

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/adapt"
	"github.com/skein-dev/skein/cli/internal/project/jobs"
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

// A Part is what a one-off Pod needs of a project. It has no existing service; only apply updates those.
type Part struct {
	Workload compose.Object // of the service to run
	Manifest *manifest.Manifest
	Request  *skeinv1.ApplyRequest
	Files    []*skeinv1.LocalFiles // the edits of local files
	Changes  bool                  // the cluster lacks some of the above

	opt          *options.Options
	cluster      *client.Cluster
	missing      []compose.Object // dependencies
	outdatedPods map[string]bool  // by name; they restart for a changed Secret or ConfigMap
}

// Select returns the Part for a service. It stores the project's network and placement, and gives the new
// volumes their data.
func Select(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, service string) (*Part, error) {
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

	p := &Part{Workload: workload, opt: opt, cluster: cluster}
	for _, name := range m.Project.Graph().Upstream(service) {
		o := *m.Project.Workload(name)
		if !opt.NoDeps && resource.IsMissing(ctx, cluster, live.ObjectRef(cluster, o)) {
			p.missing = append(p.missing, o)
		}
	}

	p.setManifest(neededToRun(ctx, cluster, m, workload, p.missing))
	actions, err := p.check(ctx)
	if err != nil {
		return nil, err
	}
	if err := p.findOutdatedPods(ctx, actions); err != nil {
		return nil, err
	}
	if err := volumes.PrepareForRun(ctx, opt, cluster, p.Manifest, p.Request); err != nil {
		return nil, err
	}

	for name, action := range actions {
		isRecord := name == m.Documents[0].Object && action != "created" // the Namespace records where the files are
		p.Changes = p.Changes || !isRecord && !p.Manifest.Warned[name]
	}
	return p, p.addEdits(ctx, m)
}

func (p *Part) setManifest(m *manifest.Manifest) {
	p.Manifest = m
	p.Request = manifest.NewRequest(m, &skeinv1.ApplyRequest{Namespace: p.cluster.Namespace})
}

// starts reports whether the Part has the service with an app label.
func (p *Part) starts(app string) bool {
	return slices.ContainsFunc(p.missing, func(o compose.Object) bool { return o.App() == app })
}

// ReplacedJobs returns those of the existing Jobs that must not run beside the Part's own.
func (p *Part) ReplacedJobs(existing []compose.Object) []*skeinv1.ObjectRef {
	ofPart := slices.DeleteFunc(slices.Clone(existing), func(job compose.Object) bool { return !p.starts(job.App()) })
	return jobs.Replaced(p.Manifest.Project, ofPart)
}

// check validates the Part, and returns the actions that applying it would take.
func (p *Part) check(ctx context.Context) (map[string]string, error) {
	m := p.Manifest
	if err := preflight.CheckExternal(ctx, p.cluster, m.Project); err != nil {
		return nil, err
	}

	check := manifest.NewRequest(m, p.Request)
	check.DryRun = true
	resp, err := p.cluster.Apply(ctx, check)
	if err != nil {
		return nil, m.Locate(err)
	}

	actions := manifest.ActionsByObject(resp)
	m.Warned = map[string]bool{}
	for name, action := range actions {
		m.Warned[name] = action == "unchanged"
	}
	return actions, nil
}

func (p *Part) findOutdatedPods(ctx context.Context, actions map[string]string) error {
	restarts := map[string]bool{}
	for _, d := range p.Manifest.Documents {
		if !manifest.IsFiles(d) || actions[d.Object] == "unchanged" {
			continue
		}
		for _, o := range p.Manifest.Project.Objects {
			if o.Service != "" && slices.Contains(o.Mounts(), d.Object) {
				restarts[o.App()] = true
			}
		}
	}
	if len(restarts) == 0 {
		return nil
	}

	pods, err := live.Pods(ctx, p.cluster)
	p.outdatedPods = map[string]bool{}
	for _, pod := range pods {
		p.outdatedPods[pod.Name] = restarts[pod.Labels["app"]]
	}
	return err
}

// addEdits adds the edited local files, and their claims from the whole project.
func (p *Part) addEdits(ctx context.Context, whole *manifest.Manifest) (err error) {
	checker := localfiles.Checker{Session: p.opt.Session, Cluster: p.cluster}
	p.Files, err = localfiles.Edits(ctx, checker, p.Manifest.Project.LocalCopies)
	if len(p.Files) == 0 {
		return err
	}
	p.Changes = true

	warned := p.Manifest.Warned
	var documents []compose.Document
	for _, d := range whole.Documents {
		isSelected := slices.ContainsFunc(p.Manifest.Documents, func(own compose.Document) bool { return own.Object == d.Object })
		isEdited := slices.ContainsFunc(p.Files, func(f *skeinv1.LocalFiles) bool { return d.Object == "persistentvolumeclaim/"+f.GetClaim() })
		if isSelected || isEdited {
			documents = append(documents, d)
		}
	}

	p.setManifest(manifest.FromDocuments(p.Manifest.Project, documents))
	p.Manifest.Warned = warned
	return nil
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
