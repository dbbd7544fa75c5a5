package compose

import (
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/cmd/volume"
	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/lifecycle"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/discovery"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewDownCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "down",
		Category:  cmdutil.GroupManage,
		Usage:     "delete a Compose project, keeping its named volumes",
		ArgsUsage: "[-f FILE | -p NAME]",
		UsageText: `skein down              use the Compose file in this directory
skein down -p shop      select the project by name
skein down -p shop -v   also delete its named volumes
skein down --to-docker  move it to Docker on this server`,
		Description: "Anonymous volumes are always deleted. As with Docker, the data of mounted directories is " +
			"kept. The next apply reuses the remaining volumes. Deleted data can be recovered for up to " +
			"seven days: see \"skein volume undelete\".\n\n" +
			"--to-docker runs on the server, as root, and keeps all volumes. Projects that share a network move " +
			"together. Outside a project's directory and without -p, it moves all projects that came from Docker. " +
			"After an interruption, the same command continues.",
		Flags: slices.Concat(cmdutil.ManifestFlags(), projectflags.Flags(), []cli.Flag{
			&cli.BoolFlag{Name: "volumes", Aliases: []string{"v"}, Usage: "also delete named volumes, and the namespace if it is then empty"},
			&cli.Int64Flag{Name: "grace-period", Aliases: []string{"t"}, Value: -1, Usage: "`SECONDS` to let services shut down; -1 uses each service's own setting"},
			&cli.BoolFlag{Name: "remove-orphans", Usage: "no effect; services that were removed from the file are always deleted"},
			&cli.StringFlag{Name: "rmi", Usage: "no effect (`IMAGES` is ignored); nodes delete unused images when they need space"},
		}, toDockerFlags(), cmdutil.WaitFlags()),
		Action: s.Action(runDown),
	}
}

func runDown(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	if err := checkToDockerFlags(c); err != nil {
		return err
	}
	proj, err := projectflags.ProjectName(s, c)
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
	if c.Bool("to-docker") {
		return moveToDocker(s, c, cluster, proj)
	}
	if proj == "" {
		return clierr.Usage("specify the project with -p, or the Compose file with -f", "no Compose file found in this directory")
	}
	if c.String("rmi") != "" {
		s.Warn([]string{`--rmi has no effect: nodes delete unused images when they need space; run "skein image prune" to delete them now`})
	}
	cluster.Namespace = proj
	return downProject(s, c, cluster)
}

// downProject deletes the project in the current namespace.
func downProject(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) error {
	link, err := readDockerLink(c.Context, cluster)
	if err != nil {
		return err
	}
	if err := lifecycle.StopRelease(c.Context, cluster); err != nil {
		return err
	}

	found, err := lifecycle.Objects(c.Context, cluster)
	if err != nil {
		return err
	}
	claims, err := projectClaims(cluster, c)
	if err != nil {
		return err
	}
	if len(found) == 0 && len(claims) == 0 {
		fmt.Fprintf(s.Stderr, "no objects found for project %s\n", textutil.Sanitize(cluster.Namespace))
		hintProjectName(s, c, cluster)
	} else if len(found) > 0 {
		if err := lifecycle.DeleteInOrder(c.Context, projectflags.Parse(s, c), cluster, found); err != nil {
			return err
		}
	}
	if err := downVolumes(s, c, cluster, claims, link); err != nil {
		return err
	}
	return link.finish(c.Context, s, cluster, c.Bool("volumes"))
}

// projectClaims returns the names of a project's claims.
func projectClaims(cluster *client.Cluster, c *cli.Context) ([]string, error) {
	resp, err := cluster.Get(c.Context, &skeinv1.GetRequest{
		Kind: "persistentvolumeclaims", Namespace: cluster.Namespace, LabelSelector: compose.PartOf + "=" + cluster.Namespace + "," + compose.Component + "=" + compose.Data,
	})
	if err != nil {
		return nil, err
	}
	var claims []string
	for _, row := range resp.GetTable().GetRows() {
		_, name, _ := strings.Cut(row.GetKey(), "/")
		claims = append(claims, name)
	}
	return claims, nil
}

// downVolumes deletes the volumes that "docker compose down" would delete, and lists the others.
// Deleted data can be undeleted during the usual retention period.
func downVolumes(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, claims []string, link dockerLink) error {
	stored, err := live.ListObjects[live.Claim](c.Context, cluster, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", Namespace: cluster.Namespace, LabelSelector: live.Selector(cluster.Namespace)})
	if err != nil {
		return err
	}
	annotations := map[string]map[string]string{}
	for _, claim := range stored {
		annotations[claim.Metadata.Name] = claim.Metadata.Annotations
	}
	var remove, local []string
	for _, name := range claims {
		source := annotations[name][compose.SourceAnnotation]
		_, converted := link.converted(name)
		looksLocal := compose.HasLocalName(name) || annotations[name][compose.ChecksumAnnotation] != ""

		switch {
		case link.returned(): // Docker has the newest data, also of the local paths
			if c.Bool("volumes") {
				remove = append(remove, name)
			}
		case converted, compose.IsLocal(source), source == "" && looksLocal:
			local = append(local, name)
		case compose.IsAnonymous(source) && !link.abandoned, c.Bool("volumes"):
			remove = append(remove, name)
		}
	}
	if len(remove) > 0 {
		if err := lifecycle.AwaitUsers(c.Context, projectflags.Parse(s, c), cluster, remove); err != nil {
			return err
		}
		removed, err := cluster.RemoveVolumes(c.Context, &skeinv1.RemoveVolumesRequest{Namespace: cluster.Namespace, Claims: remove})
		if err != nil {
			return err
		}
		s.Warn(removed.GetWarnings())
		for _, claim := range removed.GetRemoved() {
			volume.PrintRemoved(s, claim)
		}
		claims = slices.DeleteFunc(claims, func(name string) bool { return slices.Contains(remove, name) })
	}
	if len(claims) == 0 {
		return dropNamespace(s, c, cluster, link)
	}
	sizes := map[string]string{}
	if list, err := cluster.ListVolumes(c.Context, &skeinv1.ListVolumesRequest{Namespace: cluster.Namespace}); err == nil {
		for _, v := range list.GetVolumes() {
			if v.GetKeptUntil() == 0 && v.GetMeasured() {
				sizes[v.GetClaim()] = " (" + bytesize.BinaryWithUnit(v.GetUsedBytes()) + ")"
			}
		}
	}
	for i, name := range claims {
		claims[i] = textutil.Sanitize(name) + sizes[name]
	}
	fmt.Fprintf(s.Stderr, "volumes kept: %s\n", strings.Join(claims, ", "))

	if link.returned() {
		printHint(s, `Docker has newer data; to delete these volumes, run "skein down -p `+cluster.Namespace+` -v"`)
		return nil
	}
	if len(claims) > len(local) {
		printHint(s, `the next apply reuses them; to delete the named volumes and their data, run "skein down -p `+cluster.Namespace+` -v"`)
	}
	for _, name := range local {
		noteLocalClaim(s, link, name, annotations[name][compose.SourceAnnotation])
	}
	return nil
}

// noteLocalClaim explains a kept claim that stores a mounted file or directory. After "docker compose
// down", the local path would have the data. source is empty if the claim was undeleted, or if an early
// release created it.
func noteLocalClaim(s *cmdutil.Session, link dockerLink, claim, source string) {
	path, converted := link.converted(claim)
	switch {
	case source != "":
		path = compose.LocalPath(source)
	case !converted:
		path = "the mounted directory"
	}

	if link.placement != nil && !converted {
		fmt.Fprintf(s.Stderr, "note: %s\n", textutil.Sanitize("volume "+claim+" has another version of "+path+", which the services do not use"))
		return
	}
	fmt.Fprintf(s.Stderr, "note: %s\n", textutil.Sanitize(path+" is no longer live: anything that the services wrote there is only in volume "+claim))
	printHint(s, `to save the current data as an archive, run "`+localfiles.SaveCommand(claim)+`"`)
}

func printHint(s *cmdutil.Session, hint string) {
	fmt.Fprintf(s.Stderr, "hint: %s\n", textutil.Sanitize(s.QualifyHint(hint)))
}

// dropNamespace deletes the namespace of a project if it contains no other objects, and no state that the
// next apply depends on: the places of its mounts, the guard against Docker, or a proxy's grant.
func dropNamespace(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, link dockerLink) error {
	isPermanent := cluster.Namespace == "default"
	if isPermanent || link.placement != nil || link.guards(c.Bool("volumes")) {
		return nil
	}

	for _, kind := range append([]string{"statefulsets", "cronjobs", "pods", "persistentvolumeclaims"}, lifecycle.Kinds...) {
		resp, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: kind, Namespace: cluster.Namespace, LabelSelector: "!skein.dev/copy"})
		if err != nil {
			return err
		}
		if len(resp.GetTable().GetRows()) > 0 {
			return nil
		}
	}
	ref := &skeinv1.ObjectRef{Kind: "namespaces", Name: cluster.Namespace}
	object, _, err := resource.Read(c.Context, cluster, ref)
	if err != nil || output.Field(object, "metadata", "annotations", compose.FileAnnotation) == nil {
		return nil //nolint:nilerr // the namespace is already deleted or is not a project's
	}
	isProxy := output.Field(object, "metadata", "annotations", discovery.AnnotationGrant) == discovery.Allow
	if isProxy && !link.returned() {
		return nil
	}

	err = lifecycle.DeleteAll(c.Context, projectflags.Parse(s, c), cluster, []*skeinv1.ObjectRef{ref})
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		return nil // a user who is limited to the namespace leaves it in place
	}
	return err
}
