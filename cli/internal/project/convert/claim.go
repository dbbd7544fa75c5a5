package convert

import (
	"context"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/volumes"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Claim stores a volume or a local directory of a Compose project.
type Claim struct {
	Name     string
	Declared bool   // false for an external volume, whose claim the user creates
	path     string // the local directory that it stores, if any
	project  *compose.Manifest
}

// FindClaim returns the claim for a name in the selected Compose file, and switches to the project's
// namespace. The name is that of a volume, such as db_data, of a mounted directory, such as ./data,
// or of the claim itself. FindClaim returns nil if there is no Compose file, or if the name refers
// to a claim outside the project.
func FindClaim(ctx context.Context, opt *options.Options, cluster *client.Cluster, name string) (*Claim, error) {
	input := opt.Compose
	input.Files = input.Find()
	if len(input.Files) == 0 && input.Dir == "" {
		input.Files = opt.Files
	}
	if len(input.Files) == 0 {
		return nil, nil
	}
	input.Name = opt.ProjectName
	input.Stored = live.StoredFunc(opt)
	if input.Name == "" && opt.Session.NamespaceSet {
		input.Name = cluster.Namespace
	}
	project, err := convertQuietly(ctx, input)
	if err != nil {
		if opt.Session.NamespaceSet && !opt.FilesSet {
			opt.Session.Warn([]string{"the Compose file in this directory is ignored, because it has errors"})
			return nil, nil
		}
		return nil, err
	}
	var known []string
	for _, claim := range project.Claims {
		kind, id, _ := strings.Cut(claim.Source, ":")
		if compose.IsAnonymous(claim.Source) || kind == "file" {
			continue
		}
		matches := id == name || compose.IsVolumeOf(claim.Source, project.Project, name)
		if compose.IsLocal(claim.Source) { // "data" and "./data" may both exist
			matches = strings.Contains(filepath.ToSlash(name), "/") && path.Clean(filepath.ToSlash(name)) == id
			matches = matches || filepath.Clean(name) == claim.Path // the shell expands ~
			id = compose.LocalPath(claim.Source)
		}
		if matches || claim.Name == name {
			cluster.Namespace = project.Project
			return &Claim{Name: claim.Name, Declared: true, path: claim.Path, project: project}, nil
		}
		known = append(known, id)
	}
	if slices.ContainsFunc(project.External, func(e compose.External) bool { return e.Kind == "persistentvolumeclaim" && e.Name == name }) {
		cluster.Namespace = project.Project
		return &Claim{Name: name, project: project}, nil
	}
	if opt.Session.NamespaceSet || resource.Exists(ctx, cluster, &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: cluster.Namespace, Name: name}) {
		return nil, nil
	}
	return nil, clierr.Usage("its volumes are: "+textutil.OrNone(strings.Join(known, ", "))+"; for a claim outside the project, add -n NAMESPACE",
		"the Compose project %s has no volume %q", project.Project, name)
}

// Apply creates or updates the claim as the Compose file describes it, and creates its namespace.
func (claim *Claim) Apply(ctx context.Context, opt *options.Options, cluster *client.Cluster) error {
	documents, err := claim.project.Documents()
	if err != nil {
		return err
	}

	// An existing namespace has annotations that only apply computes, such as the node of its host paths.
	hasNamespace := resource.Exists(ctx, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: cluster.Namespace})
	part := manifest.FromDocuments(claim.project, slices.DeleteFunc(documents, func(d compose.Document) bool {
		if strings.HasPrefix(d.Object, "namespace/") {
			return hasNamespace
		}
		return d.Object != "persistentvolumeclaim/"+claim.Name
	}))
	resp, err := cluster.Apply(ctx, manifest.NewRequest(part, &skeinv1.ApplyRequest{Namespace: cluster.Namespace, MoreFollows: true}))
	if err != nil {
		return part.Locate(err)
	}
	for _, applied := range resp.GetApplied() {
		if applied.GetAction() != "unchanged" {
			opt.PrintResult(applied.GetObject(), applied.GetAction())
		}
	}
	return nil
}

// LocalFiles returns the local directory that the claim stores, unless that is known to have no files.
func (claim *Claim) LocalFiles() (compose.LocalCopy, bool) {
	if dir, ok := claim.project.LocalCopyOf(claim.Name); ok {
		return dir, true
	}
	isUnreadable := func(dir compose.MissingDir) bool { return dir.Claim == claim.Name && dir.Err != nil }
	return compose.LocalCopy{Claim: claim.Name, Path: claim.path}, slices.ContainsFunc(claim.project.MissingDirs, isUnreadable)
}

// Node returns the node on which the claim's services must run, or "" if any node will do. list
// has the namespace's volumes.
func (claim *Claim) Node(list []*skeinv1.VolumeInfo) string {
	stored := live.VolumesByClaim(list)
	for _, group := range claim.project.VolumeGroups(func(string) bool { return false }) {
		if !slices.Contains(group.Claims, claim.Name) {
			continue
		}
		if node, pinned := group.NodeSelector[volumes.HostnameLabel].(string); pinned {
			return node
		}
		for _, other := range group.Claims {
			if node := stored[other].GetNode(); node != "" && other != claim.Name {
				return node
			}
		}
	}
	return ""
}
