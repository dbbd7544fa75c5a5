package target

import (
	"path/filepath"
	"slices"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/projectflags"
)

// ConnectForData is like ConnectForClaims, but arg may also be a path that a project mounts. It returns
// the name for VolumeSnapshotService.
func ConnectForData(s *cmdutil.Session, c *cli.Context, arg string) (_ *client.Cluster, name string, _ error) {
	if !IsPath(arg) {
		cluster, err := ConnectForClaims(s, c, arg)
		return cluster, arg, err
	}

	local, err := filepath.Abs(arg)
	if err != nil {
		return nil, "", err
	}
	local = filepath.ToSlash(local)
	cluster, err := s.Connect(c)
	if err != nil {
		return nil, "", err
	}
	if err := selectProject(s, c, cluster, local); err != nil {
		return nil, "", err
	}

	placed, err := live.PlacementOf(c.Context, cluster, cluster.Namespace)
	switch {
	case err != nil:
		return nil, "", err
	case placed != nil && placed.Spec.Has(local):
		return cluster, local, nil
	case placed != nil: // this computer may not be the node
		return cluster, placed.Spec.Resolve(filepath.ToSlash(arg)), nil
	}

	// A project that does not run in place has copied the directory into a claim.
	scoped := *cluster
	claim, _ := convert.FindClaim(c.Context, projectflags.Parse(s, c), &scoped, arg) // the cluster explains an unknown path
	if claim != nil && scoped.Namespace == cluster.Namespace {
		return cluster, claim.Name, nil
	}
	return cluster, filepath.ToSlash(arg), nil
}

// selectProject switches to the project in the working directory, or else to the only one that mounts a
// path. It keeps a namespace that the user has named.
func selectProject(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, local string) error {
	if s.NamespaceSet {
		return nil
	}
	project, err := projectflags.ProjectName(s, c)
	if err != nil {
		return err
	}
	if project != "" {
		cluster.Namespace = project
		return nil
	}

	projects, err := live.Placements(c.Context, cluster, "")
	if err != nil && connect.CodeOf(err) != connect.CodePermissionDenied {
		return err
	}
	projects = slices.DeleteFunc(projects, func(p live.Placement) bool { return !p.Spec.Has(local) })
	if len(projects) > 1 {
		return clierr.Usage("choose one, as with -n "+projects[0].Metadata.Namespace, "%d projects mount %s", len(projects), local)
	}
	if len(projects) == 1 {
		cluster.Namespace = projects[0].Metadata.Namespace
	}
	return nil
}
