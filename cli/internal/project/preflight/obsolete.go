package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// orphans returns the services that exist in the cluster but are no longer in the file.
func orphans(project *compose.Manifest, existing []live.Workload) []string {
	var names []string
	for _, w := range existing {
		if !project.Defines(w.Name) {
			names = append(names, w.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Obsolete holds the objects that an earlier apply created for the file's services and that are
// no longer needed.
type Obsolete struct {
	Ports  []*skeinv1.ObjectRef // Services and anything else to delete before the apply
	Files  []*skeinv1.ObjectRef // mounted by Pods, so deleted after the apply
	Pruned []*skeinv1.ObjectRef // the other objects that --prune deletes
}

// findObsolete selects the obsolete objects among those that a dry run would prune. It keeps
// objects that a user created separately. It also keeps objects that an orphan service uses, unless
// orphans are being pruned too.
func findObsolete(project *compose.Manifest, checked []*skeinv1.Applied, existing []live.Workload, prune bool) Obsolete {
	var out Obsolete
	uses := func(name string, inFile bool) bool {
		return slices.ContainsFunc(existing, func(w live.Workload) bool {
			return project.HasActive(w.Name) == inFile && strings.Contains(w.Text, `"`+name+`"`)
		})
	}
	for _, applied := range checked {
		ref := applied.GetObject()
		switch kind := ref.GetKind(); {
		case applied.GetAction() != "pruned":
		case kind == "cronjob" && !prune && !slices.ContainsFunc(existing, func(w live.Workload) bool { return w.Scheduled && w.Name == ref.GetName() }):
		case project.BelongsToService(kind, ref.GetName()), prune && (kind == "service" || kind == "ingress"):
			out.Ports = append(out.Ports, ref)
		case (kind == "configmap" || kind == "secret") && uses(ref.GetName(), true) && !uses(ref.GetName(), false):
			out.Files = append(out.Files, ref)
		case (kind == "configmap" || kind == "secret") && ref.GetName() == autoupdate.ObjectName:
			out.Files = append(out.Files, ref)
		case prune:
			out.Pruned = append(out.Pruned, ref)
		}
	}
	for _, applied := range unscheduled(project, existing) {
		out.Ports = append(out.Ports, applied.GetObject())
	}
	return out
}

// Deletions does a dry run and returns the obsolete objects of the file's services that apply
// would delete.
func Deletions(ctx context.Context, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) ([]*skeinv1.Applied, error) {
	running, err := live.Workloads(ctx, cluster)
	if err != nil {
		return nil, err
	}
	check := manifest.NewRequest(m, request)
	check.PruneSelector = m.Project.LeftoverSelector(orphans(m.Project, running))
	resp, err := cluster.Apply(ctx, check)
	if err != nil {
		return nil, m.Locate(err)
	}
	obsolete := findObsolete(m.Project, resp.GetApplied(), running, false)
	refs := slices.Concat(obsolete.Ports, obsolete.Files)
	deleted := slices.DeleteFunc(resp.GetApplied(), func(applied *skeinv1.Applied) bool {
		return !slices.Contains(refs, applied.GetObject())
	})
	return append(deleted, unscheduled(m.Project, running)...), nil
}

// MovedConfigMaps returns the ConfigMaps in which an earlier release stored mounted files. Those
// files are now stored in Secrets, so it also warns that the services will restart.
func MovedConfigMaps(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest) ([]*skeinv1.ObjectRef, error) {
	if len(m.Project.Files) == 0 {
		return nil, nil
	}
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "configmaps", Namespace: cluster.Namespace, LabelSelector: live.Selector(cluster.Namespace)})
	if err != nil {
		return nil, err
	}
	var legacy []*skeinv1.ObjectRef
	var names []string
	for _, row := range resp.GetTable().GetRows() {
		_, name, _ := strings.Cut(row.GetKey(), "/")
		matches := func(d compose.Document) bool { return d.Object == "configmap/"+name }
		if slices.Contains(m.Project.Files, name) && !slices.ContainsFunc(m.Documents, matches) {
			legacy = append(legacy, &skeinv1.ObjectRef{Kind: "configmaps", Namespace: cluster.Namespace, Name: name})
			names = append(names, name)
		}
	}
	if len(names) > 0 {
		fmt.Fprintf(opt.Session.Stderr, "warning: the mounted files in %s are now stored encrypted, as Secrets; the services that "+
			"use them will restart once\n", textutil.Sanitize(strings.Join(names, ", ")))
	}
	return legacy, nil
}

// unscheduled returns the deletions of the CronJobs whose services have lost their schedule and are
// in an inactive profile. No selector prunes them, because apply leaves such services alone.
func unscheduled(project *compose.Manifest, existing []live.Workload) (pruned []*skeinv1.Applied) {
	for _, w := range existing {
		if w.Scheduled && project.Defines(w.Name) && !project.HasActive(w.Name) {
			pruned = append(pruned, &skeinv1.Applied{
				Object: &skeinv1.ObjectRef{Kind: "cronjob", Namespace: project.Project, Name: w.Name},
				Action: "pruned", Diff: "--- cronjob/" + w.Name + "\n+++ /dev/null\n",
			})
		}
	}
	return pruned
}
