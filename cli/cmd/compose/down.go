package compose

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/cmd/volume"
	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewDownCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "down",
		Category:  cmdutil.GroupChange,
		Usage:     "delete what a Compose file became, but for its volumes",
		ArgsUsage: "[-f FILE | -p NAME]",
		UsageText: `skein down                            the project of the Compose file in this folder
skein down -p shop                    a project by its name
skein down -p shop -v                 and its volumes`,
		Description: "Anonymous volumes are deleted, and named volumes with -v. The data of mounted directories stays, as with Docker. The next apply uses what stays. Deleted data is kept for up to seven days: see \"skein volume undelete\".",
		Flags: append(append(cmdutil.ManifestFlags(), project.Flags()...), append([]cli.Flag{
			&cli.BoolFlag{Name: "volumes", Aliases: []string{"v"}, Usage: "also delete named volumes, and the namespace if nothing is left"},
			&cli.Int64Flag{Name: "grace-period", Aliases: []string{"t"}, Value: -1, Usage: "`SECONDS` for services to end by themselves; -1: what each asks for"},
			&cli.BoolFlag{Name: "remove-orphans", Usage: "changes nothing: services that the file no longer names are deleted anyway"},
			&cli.StringFlag{Name: "rmi", Usage: "changes nothing: whatever `IMAGES` it names, each node removes those that no Pod uses when it needs the room"},
		}, cmdutil.WaitFlags()...)...),
		Action: s.Action(runDown),
	}
}

func runDown(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	proj, err := project.Name(s, c)
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	if proj == "" && s.NamespaceSet {
		proj = cluster.Namespace
	}
	if proj == "" {
		return clierr.Usage("name the project with -p, or its file with -f", "there is no Compose file in this folder")
	}
	if c.String("rmi") != "" {
		fmt.Fprintln(s.Stderr, "warning: --rmi changes nothing: each node removes images that no Pod uses when it needs the room; \"skein image prune\" does so now")
	}
	cluster.Namespace = proj
	found, err := objectsOf(cluster, c, proj)
	if err != nil {
		return err
	}
	claims, err := claimsOf(cluster, c)
	if err != nil {
		return err
	}
	if len(found) == 0 && len(claims) == 0 {
		fmt.Fprintf(s.Stderr, "nothing of the project %s is there\n", textutil.Sanitize(proj))
		tellOtherName(s, c, cluster)
	} else if len(found) > 0 {
		if err := project.DeleteInOrder(s, c, cluster, found); err != nil {
			return err
		}
	}
	return downVolumes(s, c, cluster, claims)
}

// claimsOf are the claims of a project's volumes.
func claimsOf(t *client.Cluster, c *cli.Context) ([]string, error) {
	answer, err := t.Get(c.Context, &skeinv1.GetRequest{
		Kind: "persistentvolumeclaims", Namespace: t.Namespace, LabelSelector: compose.PartOf + "=" + t.Namespace + "," + compose.Component + "=" + compose.Data,
	})
	if err != nil {
		return nil, err
	}
	var claims []string
	for _, row := range answer.GetTable().GetRows() {
		_, name, _ := strings.Cut(row.GetKey(), "/")
		claims = append(claims, name)
	}
	return claims, nil
}

// objectsOf finds the objects of a project.
func objectsOf(t *client.Cluster, c *cli.Context, proj string) ([]*skeinv1.ObjectRef, error) {
	var found []*skeinv1.ObjectRef
	for _, kind := range project.Kinds {
		answer, err := t.Get(c.Context, &skeinv1.GetRequest{Kind: kind, Namespace: proj, LabelSelector: project.Selector(proj)})
		if err != nil {
			return nil, err
		}
		for _, row := range answer.GetTable().GetRows() {
			_, name, _ := strings.Cut(row.GetKey(), "/")
			found = append(found, &skeinv1.ObjectRef{Kind: kind, Namespace: proj, Name: name})
		}
	}
	return found, nil
}

// downVolumes deletes the volumes that "down" deletes in Docker, and lists the others. Deleted data
// can be undeleted for the usual time.
func downVolumes(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, claims []string) error {
	stored, err := project.ListObjects[project.StoredClaim](c.Context, cluster, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", Namespace: cluster.Namespace, LabelSelector: project.Selector(cluster.Namespace)})
	if err != nil {
		return err
	}
	annotations := map[string]map[string]string{}
	for _, claim := range stored {
		annotations[claim.Metadata.Name] = claim.Metadata.Annotations
	}
	var remove, local []string
	for _, name := range claims {
		switch source := annotations[name][compose.SourceAnnotation]; {
		case compose.IsLocal(source), source == "" && annotations[name][compose.FolderAnnotation] != "":
			local = append(local, name)
		case compose.IsAnonymous(source), c.Bool("volumes"):
			remove = append(remove, name)
		}
	}
	if len(remove) > 0 {
		if err := project.AwaitUsers(s, c, cluster, remove); err != nil {
			return err
		}
		removed, err := cluster.RemoveVolumes(c.Context, &skeinv1.RemoveVolumesRequest{Namespace: cluster.Namespace, Claims: remove})
		if err != nil {
			return err
		}
		s.Warn(removed.GetWarnings())
		for _, one := range removed.GetRemoved() {
			volume.PrintRemoved(s, one)
		}
		claims = slices.DeleteFunc(claims, func(name string) bool { return slices.Contains(remove, name) })
	}
	if len(claims) == 0 {
		return dropNamespace(s, c, cluster)
	}
	sizes := map[string]string{}
	if list, err := cluster.ListVolumes(c.Context, &skeinv1.ListVolumesRequest{Namespace: cluster.Namespace}); err == nil {
		for _, v := range list.GetVolumes() {
			if v.GetKeptUntil() == 0 && v.GetMeasured() {
				sizes[v.GetClaim()] = " (" + bytesize.BinaryWithUnit(v.GetUsedBytes()) + ")"
			}
		}
	}
	hint := "skein down -p " + cluster.Namespace + " -v deletes them"
	if len(local) > 0 {
		hint = "\"skein volume rm " + strings.Join(local, " ") + "\" deletes the data of mounted files and directories; -v deletes named volumes"
	}
	for i, name := range claims {
		claims[i] = textutil.Sanitize(name) + sizes[name]
	}
	fmt.Fprintf(s.Stderr, "volumes that stay: %s\nhint: %s\n", strings.Join(claims, ", "), textutil.Sanitize(s.QualifyHint(hint)))
	return nil
}

// dropNamespace deletes the namespace of a project, unless something else is there.
func dropNamespace(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) error {
	for _, kind := range append([]string{"statefulsets", "cronjobs", "pods", "persistentvolumeclaims"}, project.Kinds...) {
		answer, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: kind, Namespace: cluster.Namespace, LabelSelector: "!skein.dev/copy"})
		if err != nil {
			return err
		}
		if len(answer.GetTable().GetRows()) > 0 {
			return nil
		}
	}
	ref := &skeinv1.ObjectRef{Kind: "namespaces", Name: cluster.Namespace}
	object, _, err := resource.Read(c.Context, cluster, ref)
	if err != nil || output.Field(object, "metadata", "annotations", compose.FileAnnotation) == nil {
		return nil //nolint:nilerr // it has gone, or is no project's
	}
	return project.DeleteAll(s, c, cluster, []*skeinv1.ObjectRef{ref})
}
