package volumes

import (
	"context"
	"fmt"
	"slices"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// warnSharedDirs warns if another project mounts one of the project's local directories. In Docker,
// each project would see the other's writes.
func warnSharedDirs(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, project *compose.Manifest) {
	if !project.MountsDirectories() {
		return
	}

	for _, other := range possibleSharers(ctx, cluster, project.Project) {
		for _, note := range project.Unshared(other) {
			s.WarnIfNew(cmdutil.StandingWarning(note))
		}
	}
}

// possibleSharers returns the projects with which a project may be meant to share data. A user who may
// not list other namespaces gets none.
func possibleSharers(ctx context.Context, cluster *client.Cluster, project string) []compose.OtherProject {
	all, _ := listProjects(ctx, cluster)
	return withoutPreviews(all, project)
}

// withoutPreviews omits project and all previews, whose purpose is to have their own data. It returns
// nothing if project is a preview.
func withoutPreviews(all []compose.OtherProject, project string) (others []compose.OtherProject) {
	for _, p := range all {
		isPreview := p.Annotations[live.CopyOfAnnotation] != ""
		if isPreview && p.Name == project {
			return nil
		}
		if !isPreview && p.Name != project {
			others = append(others, p)
		}
	}
	return others
}

// listProjects describes each namespace as a project.
func listProjects(ctx context.Context, cluster *client.Cluster) ([]compose.OtherProject, error) {
	namespaces, err := live.ListObjects[struct{ Metadata metav1.ObjectMeta }](ctx, cluster, &skeinv1.GetRequest{Kind: "namespaces"})
	if err != nil {
		return nil, err
	}
	claims, err := live.ListObjects[live.Claim](ctx, cluster, &skeinv1.GetRequest{
		Kind: "persistentvolumeclaims", AllNamespaces: true, LabelSelector: compose.Component + "=" + compose.Data,
	})
	if err != nil {
		return nil, err
	}

	sources := map[string][]string{}
	for _, claim := range claims {
		meta := &claim.Metadata
		sources[meta.Namespace] = append(sources[meta.Namespace], meta.Annotations[compose.SourceAnnotation])
	}

	var projects []compose.OtherProject
	for _, ns := range namespaces {
		meta := &ns.Metadata
		projects = append(projects, compose.OtherProject{Name: meta.Name, Annotations: meta.Annotations, Sources: sources[meta.Name]})
	}
	return projects, nil
}

// warnSharedNames warns if a volume sets "name:" and another project uses the same name. Docker
// would share such a volume, but skein cannot, because a claim belongs to one namespace.
func warnSharedNames(ctx context.Context, opt *options.Options, cluster *client.Cluster, project *compose.Manifest) {
	others := sync.OnceValue(func() []compose.OtherProject { return possibleSharers(ctx, cluster, project.Project) })
	for _, claim := range project.Claims {
		name, ok := compose.GlobalName(claim.Source)
		if !ok {
			continue
		}
		for _, other := range others() {
			isSame := func(source string) bool {
				return source == claim.Source || compose.IsVolumeOf(source, other.Name, name)
			}
			if slices.ContainsFunc(other.Sources, isSame) {
				opt.Session.WarnIfNew(cmdutil.StandingWarning{
					At:   claim.At,
					Text: fmt.Sprintf("volume %s is not shared with project %s; each project has its own data", name, other.Name),
					Hint: "to share a volume, put the services in one project, or use an NFS volume",
				})
			}
		}
	}
}
