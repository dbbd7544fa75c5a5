package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *session) downCommand() *cli.Command {
	return &cli.Command{
		Name:      "down",
		Category:  groupChange,
		Usage:     "delete what a Compose file became, but for its volumes",
		ArgsUsage: "[-f FILE | -p NAME]",
		UsageText: `skein down                            the project of the Compose file in this folder
skein down -p shop                    a project by its name
skein down -p shop -v                 and its volumes`,
		Description: "Anonymous volumes are deleted, and named volumes with -v. The data of mounted directories stays, as with Docker. The next apply uses what stays. Deleted data is kept for up to seven days: see \"skein volume undelete\".",
		Flags: append(append(manifestFlags(), projectFlags()...), append([]cli.Flag{
			&cli.BoolFlag{Name: "volumes", Aliases: []string{"v"}, Usage: "also delete named volumes, and the namespace if nothing is left"},
			&cli.Int64Flag{Name: "grace-period", Aliases: []string{"t"}, Value: -1, Usage: "`SECONDS` for services to end by themselves; -1: what each asks for"},
			&cli.BoolFlag{Name: "remove-orphans", Usage: "changes nothing: services that the file no longer names are deleted anyway"},
			&cli.StringFlag{Name: "rmi", Usage: "changes nothing: whatever `IMAGES` it names, each node removes those that no Pod uses when it needs the room"},
		}, waitFlags()...)...),
		Action: s.down,
	}
}

func (s *session) psCommand() *cli.Command {
	return &cli.Command{
		Name:      "ps",
		Category:  groupSee,
		Usage:     "list the Pods of a Compose file",
		ArgsUsage: "[SERVICE…] [-f FILE | -p NAME]",
		UsageText: `skein ps                              the project of the Compose file in this folder, or the namespace
skein ps web db                       of these services alone
skein ps --services                   the names of its services
skein ps -p shop -o wide              a project by its name
skein -n shop logs web -f             its output`,
		Flags: append(append(append(manifestFlags(), projectFlags()...), listFlags()...),
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "changes nothing: Pods that have ended are listed anyway"},
			&cli.BoolFlag{Name: "services", Usage: "the names of services, in place of their Pods"}),
		Action: s.ps,
	}
}

// projectName is the project that is meant: by its name, by its file, or by that of this folder.
func (s *session) projectName(c *cli.Context) (string, error) {
	if name := cmp.Or(c.String("project-name"), s.project); name != "" {
		return compose.Namespace(name), nil
	}
	options := projectOptions(c, namedFolder(c))
	files := c.StringSlice("filename")
	if len(files) == 0 && s.inOne {
		return "", nil
	}
	if found := options.Find(); len(found) > 0 {
		files = found
	}
	if len(files) == 0 {
		return compose.Namespace(os.Getenv("COMPOSE_PROJECT_NAME")), nil
	}
	texts := map[string][]byte{}
	for _, name := range files {
		if name == compose.Stdin || isURL(name) {
			text, err := s.readManifest(c.Context, name)
			if err != nil {
				return "", err
			}
			texts[name] = text
		}
	}
	options.Files, options.Texts = projectFiles(files, texts)
	name, err := compose.ProjectName(options)
	var refused compose.Refusals
	switch {
	case errors.As(err, &refused):
		return "", refusals(refused)
	case err != nil:
		return "", unreadable(err)
	}
	return name, nil
}

// projectKinds are what a project is made of, but for its data.
var projectKinds = []string{"deployments", "daemonsets", "jobs", "services", "networkpolicies", "configmaps", "secrets"}

func (s *session) down(c *cli.Context) error {
	if c.Args().Present() {
		return tooMany(c, c.Args().First())
	}
	project, err := s.projectName(c)
	if err != nil {
		return err
	}
	cluster, err := s.connect(c)
	if err != nil {
		return err
	}
	if project == "" && s.inOne {
		project = cluster.namespace
	}
	if project == "" {
		return usageError("name the project with -p, or its file with -f", "there is no Compose file in this folder")
	}
	if c.String("rmi") != "" {
		fmt.Fprintln(s.stderr, "warning: --rmi changes nothing: each node removes images that no Pod uses when it needs the room; \"skein image prune\" does so now")
	}
	cluster.namespace = project
	found, err := cluster.objectsOf(c, project)
	if err != nil {
		return err
	}
	claims, err := cluster.claimsOf(c)
	if err != nil {
		return err
	}
	if len(found) == 0 && len(claims) == 0 {
		fmt.Fprintf(s.stderr, "nothing of the project %s is there\n", clean(project))
		s.tellOtherName(c, cluster)
	} else if len(found) > 0 {
		if err := s.deleteInOrder(c, cluster, found); err != nil {
			return err
		}
	}
	return s.downVolumes(c, cluster, claims)
}

// claimsOf are the claims of a project's volumes.
func (t *cluster) claimsOf(c *cli.Context) ([]string, error) {
	answer, err := t.Get(c.Context, &skeinv1.GetRequest{
		Kind: "persistentvolumeclaims", Namespace: t.namespace, LabelSelector: compose.PartOf + "=" + t.namespace + "," + compose.Component + "=" + compose.Data,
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

// ofProject selects the objects of a project, without the copies that revisions keep.
func ofProject(project string) string { return compose.PartOf + "=" + project + ",!skein.dev/copy" }

// objectsOf finds the objects of a project.
func (t *cluster) objectsOf(c *cli.Context, project string) ([]*skeinv1.ObjectRef, error) {
	var found []*skeinv1.ObjectRef
	for _, kind := range projectKinds {
		answer, err := t.Get(c.Context, &skeinv1.GetRequest{Kind: kind, Namespace: project, LabelSelector: ofProject(project)})
		if err != nil {
			return nil, err
		}
		for _, row := range answer.GetTable().GetRows() {
			_, name, _ := strings.Cut(row.GetKey(), "/")
			found = append(found, &skeinv1.ObjectRef{Kind: kind, Namespace: project, Name: name})
		}
	}
	return found, nil
}

func (s *session) deleteAll(c *cli.Context, cluster *cluster, refs []*skeinv1.ObjectRef) error {
	wait, err := s.newWaiting(c, cluster)
	if err != nil {
		return err
	}
	grace := int64(-1)
	if c.IsSet("grace-period") {
		grace = c.Int64("grace-period")
	}
	answer, err := cluster.Delete(c.Context, &skeinv1.DeleteRequest{Objects: refs, Namespace: cluster.namespace, GraceSeconds: grace, IgnoreNotFound: true, KeepGoing: true})
	if err != nil {
		return err
	}
	for _, object := range answer.GetDeleted() {
		fmt.Fprintf(s.stdout, "%s deleted\n", clean(shown(object.GetObject())))
	}
	s.warn(answer.GetWarnings())
	return joinFailures(append(undeleted(answer, nil), wait.all(c.Context, answer.GetDeleted(), true)))
}

// downVolumes deletes the volumes that "down" deletes in Docker, and lists the others. Deleted data
// can be undeleted for the usual time.
func (s *session) downVolumes(c *cli.Context, cluster *cluster, claims []string) error {
	stored, err := listObjects[storedClaim](c.Context, cluster, &skeinv1.GetRequest{Kind: "persistentvolumeclaims", Namespace: cluster.namespace, LabelSelector: ofProject(cluster.namespace)})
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
		if err := s.awaitUsers(c, cluster, remove); err != nil {
			return err
		}
		removed, err := cluster.RemoveVolumes(c.Context, &skeinv1.RemoveVolumesRequest{Namespace: cluster.namespace, Claims: remove})
		if err != nil {
			return err
		}
		s.warn(removed.GetWarnings())
		for _, one := range removed.GetRemoved() {
			s.tellRemoved(one)
		}
		claims = slices.DeleteFunc(claims, func(name string) bool { return slices.Contains(remove, name) })
	}
	if len(claims) == 0 {
		return s.dropNamespace(c, cluster)
	}
	sizes := map[string]string{}
	if list, err := cluster.ListVolumes(c.Context, &skeinv1.ListVolumesRequest{Namespace: cluster.namespace}); err == nil {
		for _, v := range list.GetVolumes() {
			if v.GetKeptUntil() == 0 && v.GetMeasured() {
				sizes[v.GetClaim()] = " (" + bytesize.BinaryWithUnit(v.GetUsedBytes()) + ")"
			}
		}
	}
	hint := "skein down -p " + cluster.namespace + " -v deletes them"
	if len(local) > 0 {
		hint = "\"skein volume rm " + strings.Join(local, " ") + "\" deletes the data of mounted files and directories; -v deletes named volumes"
	}
	for i, name := range claims {
		claims[i] = clean(name) + sizes[name]
	}
	fmt.Fprintf(s.stderr, "volumes that stay: %s\nhint: %s\n", strings.Join(claims, ", "), clean(s.hint(hint)))
	return nil
}

// dropNamespace deletes the namespace of a project, unless something else is there.
func (s *session) dropNamespace(c *cli.Context, cluster *cluster) error {
	for _, kind := range append([]string{"statefulsets", "cronjobs", "pods", "persistentvolumeclaims"}, projectKinds...) {
		answer, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: kind, Namespace: cluster.namespace, LabelSelector: "!skein.dev/copy"})
		if err != nil {
			return err
		}
		if len(answer.GetTable().GetRows()) > 0 {
			return nil
		}
	}
	ref := &skeinv1.ObjectRef{Kind: "namespaces", Name: cluster.namespace}
	object, _, err := cluster.read(c.Context, ref)
	if err != nil || field(object, "metadata", "annotations", compose.FileAnnotation) == nil {
		return nil //nolint:nilerr // it has gone, or is no project's
	}
	return s.deleteAll(c, cluster, []*skeinv1.ObjectRef{ref})
}
