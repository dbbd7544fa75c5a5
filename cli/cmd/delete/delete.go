// Package delete implements the delete command.
package delete

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "delete",
		Category:  cmdutil.GroupManage,
		Usage:     "delete objects and wait for the deletion",
		ArgsUsage: "KIND[,KIND…] NAME… | KIND/NAME… | KIND[,KIND…] -l SELECTOR | KIND[,KIND…] --all | -f FILE",
		UsageText: `skein delete deploy web             a Deployment and its Pods
skein delete pod/web-1 pod/web-2    several objects of any kind
skein delete deploy,svc -l app=web  all objects that match a selector
skein delete pods --all             all Pods in the namespace
skein delete pod web-1 --now        with a grace period of one second
skein delete -f web.yaml            the objects in a manifest`,
		Flags: slices.Concat(cmdutil.TargetFlags(), []cli.Flag{
			&cli.StringFlag{Name: "field-selector", Usage: "filter by field `SELECTOR`, such as status.phase=Failed"},
		}, cmdutil.AllFlags(), []cli.Flag{
			&cli.BoolFlag{Name: "now", Usage: "give Pods one second to shut down"},
			&cli.BoolFlag{Name: "force", Usage: "kill and remove Pods immediately, even if their node is unreachable"},
			&cli.BoolFlag{Name: "wait", Value: true, Usage: "wait for the deletion; --wait=false is the same as --no-wait"},
			&cli.Int64Flag{Name: "grace-period", Value: -1, Usage: "`SECONDS` to let Pods shut down; -1 uses each Pod's own setting"},
			&cli.StringFlag{Name: "cascade", Value: "background", Usage: "`POLICY` for dependents: background, foreground (delete them first) or orphan (keep them)"},
			&cli.BoolFlag{Name: "ignore-not-found", Usage: "do not fail if an object does not exist"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: name, to print only the names of deleted objects"},
		}, cmdutil.WaitFlags()),
		Action: s.Action(deleteObjects),
	}
}

// propagationPolicies maps the values of --cascade to DeleteRequest.Propagation. Older versions of
// kubectl use true and false.
var propagationPolicies = map[string]string{"background": "", "true": "", "foreground": "Foreground", "orphan": "Orphan", "false": "Orphan"}

func deleteObjects(s *cmdutil.Session, c *cli.Context) error {
	grace, err := gracePeriod(c)
	if err != nil {
		return err
	}
	policy, ok := propagationPolicies[c.String("cascade")]
	if !ok {
		return clierr.Usage("", "invalid --cascade %q: use background, foreground or orphan", c.String("cascade"))
	}
	if format := c.String("output"); format != "" && format != "name" {
		return clierr.Usage("", "unsupported output format %q: use name", format)
	}
	m, err := target.ReadManifests(s, c)
	if err != nil {
		return err
	}
	if m == nil && !c.Args().Present() {
		return clierr.MissingArg(c, "objects to delete")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	wait, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	wait.Disabled = wait.Disabled || !c.Bool("wait")
	request := &skeinv1.DeleteRequest{
		Propagation: policy,
		Namespace:   cluster.Namespace, LabelSelector: c.String("selector"), GraceSeconds: grace, IgnoreNotFound: c.Bool("ignore-not-found"),
	}
	if target.SelectedByFlags(c) && !c.IsSet("ignore-not-found") {
		request.IgnoreNotFound = true // a matching object may be deleted first, such as with its owner
	}
	if request.Objects, err = toDelete(s, c, cluster, m); err != nil {
		return err
	}
	if m != nil {
		request.Manifest = m.Data
		request.Filename = m.Name
		request.EnforceNamespace = s.NamespaceSet
	} else if len(request.GetObjects()) == 0 {
		fmt.Fprintln(s.Stderr, "nothing to delete")
		s.NoteMissingNamespace(c, cluster.Namespace)
		return nil
	}
	if request.GetObjects() != nil && request.GetObjects()[0].GetName() != "" {
		request.LabelSelector = "" // already resolved to names
	}
	request.KeepGoing = len(request.GetObjects()) != 1 || request.GetObjects()[0].GetName() == ""
	response, err := cluster.Delete(c.Context, request)
	if err != nil {
		if m != nil {
			return m.Locate(err)
		}
		return err
	}
	for _, object := range response.GetDeleted() {
		s.PrintResult(c, object.GetObject(), "deleted")
	}
	s.Warn(response.GetWarnings())
	if len(response.GetDeleted())+len(response.GetFailures()) == 0 {
		fmt.Fprintln(s.Stderr, "nothing to delete")
		s.NoteMissingNamespace(c, cluster.Namespace)
	}
	return clierr.Join(append(manifest.DeleteError(response, m), wait.All(c.Context, response.GetDeleted(), true)))
}

// gracePeriod returns the grace period for Pods in seconds, or -1 to use each Pod's own.
func gracePeriod(c *cli.Context) (int64, error) {
	grace := c.Int64("grace-period")
	set := c.IsSet("grace-period") && grace >= 0
	switch {
	case c.Bool("now") && (set || c.Bool("force")), c.Bool("force") && set && grace > 0:
		return 0, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--now, --force and --grace-period cannot be used together")
	case c.Bool("now"):
		return 1, nil
	case c.Bool("force"):
		return 0, nil
	}
	return grace, nil
}

// toDelete resolves the arguments to object references. A label selector within one namespace is
// left for the server to resolve.
func toDelete(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, manifest *manifest.Manifest) ([]*skeinv1.ObjectRef, error) {
	refs, err := resource.ParseRefs(c.Args().Slice(), cluster.Namespace)
	if err != nil {
		return nil, err
	}
	selected := target.SelectedByFlags(c)
	switch {
	case manifest != nil && len(refs) > 0:
		return nil, clierr.UnexpectedArg(c, c.Args().First())
	case manifest != nil && selected, len(refs) > 0 && refs[0].GetName() != "" && (selected || c.Bool("all-namespaces")):
		return nil, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "a selector or --all can only be used with a kind, not with names or -f")
	case manifest == nil && refs[0].GetName() == "" && !selected && len(resource.ResolveKind(c.Context, cluster, refs[0].GetKind()).Names) == 1:
		return nil, resource.MissingNameError(cluster, c, refs[0].GetKind())
	case manifest == nil && refs[0].GetName() == "" && !selected:
		return nil, clierr.MissingArg(c, "a name, a selector or --all")
	case c.Bool("all") && c.String("selector") != "":
		return nil, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--all and a selector cannot be used together")
	case manifest != nil || refs[0].GetName() != "":
		return refs, nil
	}
	refs = slices.DeleteFunc(refs, func(ref *skeinv1.ObjectRef) bool { return ref.GetKind() == "revisions" && len(refs) > 1 }) // Revisions are deleted with their Deployments
	if c.String("field-selector") == "" && !c.Bool("all") && !c.Bool("all-namespaces") {
		return refs, nil
	}
	slices.SortStableFunc(refs, func(a, b *skeinv1.ObjectRef) int { return deletePriority(b) - deletePriority(a) })
	return resource.Find(cluster, c, refs)
}

// deletePriority returns 1 for a controller kind and 0 for other kinds. Controllers must be deleted
// first, or they would recreate the other objects.
func deletePriority(ref *skeinv1.ObjectRef) int {
	if resource.LookupKind(ref.GetKind()).Name == "Deployment" {
		return 1
	}
	return 0
}
