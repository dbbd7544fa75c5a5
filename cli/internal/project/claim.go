package project

import (
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Claim stores a volume or a local directory of a Compose project.
type Claim struct {
	Name     string
	Declared bool // false for an external volume, whose claim the user creates
	project  *compose.Manifest
}

// FindClaim returns the claim for a name in the selected Compose file, and switches to the project's
// namespace. The name is that of a volume, such as db_data, of a mounted directory, such as ./data,
// or of the claim itself. FindClaim returns nil if there is no Compose file, or if the name refers
// to a claim outside the project.
func FindClaim(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, name string) (*Claim, error) {
	options := manifest.ComposeOptions(c, Dir(c))
	options.Files = options.Find()
	if len(options.Files) == 0 && options.Dir == "" {
		options.Files = c.StringSlice("filename")
	}
	if len(options.Files) == 0 {
		return nil, nil
	}
	options.Name = c.String("project-name")
	options.Stored = storedFunc(s, c)
	if options.Name == "" && s.NamespaceSet {
		options.Name = cluster.Namespace
	}
	project, err := convertQuietly(c.Context, options)
	if err != nil {
		if s.NamespaceSet && !c.IsSet("filename") {
			s.Warn([]string{"the Compose file in this directory is ignored, because it has errors"})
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
			id = "./" + id
		}
		if matches || claim.Name == name {
			cluster.Namespace = project.Project
			return &Claim{Name: claim.Name, Declared: true, project: project}, nil
		}
		known = append(known, id)
	}
	if slices.ContainsFunc(project.External, func(e compose.External) bool { return e.Kind == "persistentvolumeclaim" && e.Name == name }) {
		cluster.Namespace = project.Project
		return &Claim{Name: name, project: project}, nil
	}
	if s.NamespaceSet || resource.Exists(c.Context, cluster, &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: cluster.Namespace, Name: name}) {
		return nil, nil
	}
	return nil, clierr.Usage("its volumes are: "+textutil.OrNone(strings.Join(known, ", "))+"; for a claim outside the project, add -n NAMESPACE",
		"the Compose project %s has no volume %q", project.Project, name)
}

// Apply creates or updates the claim and its namespace as the Compose file describes them.
func (claim *Claim) Apply(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) error {
	documents, err := claim.project.Documents()
	if err != nil {
		return err
	}
	part := buildManifest(claim.project, slices.DeleteFunc(documents, func(d compose.Document) bool {
		return !strings.HasPrefix(d.Object, "namespace/") && d.Object != "persistentvolumeclaim/"+claim.Name
	}))
	resp, err := cluster.Apply(c.Context, newApplyRequest(part, &skeinv1.ApplyRequest{Namespace: cluster.Namespace, MoreFollows: true}))
	if err != nil {
		return part.Locate(err)
	}
	for _, applied := range resp.GetApplied() {
		if applied.GetAction() != "unchanged" {
			s.PrintResult(c, applied.GetObject(), applied.GetAction())
		}
	}
	return nil
}

// Node returns the node on which the claim's services must run, or "" if any node will do. volumes
// lists the namespace's volumes.
func (claim *Claim) Node(volumes []*skeinv1.VolumeInfo) string {
	stored := volumesByClaim(volumes)
	for _, group := range claim.project.VolumeGroups(func(string) bool { return false }) {
		if !slices.Contains(group.Claims, claim.Name) {
			continue
		}
		if node, pinned := group.NodeSelector[hostnameLabel].(string); pinned {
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
