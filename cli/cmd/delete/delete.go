// Package delete implements the delete command.
package delete //nolint:predeclared // named after the command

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
		Category:  cmdutil.GroupChange,
		Usage:     "delete objects, and wait until they are gone",
		ArgsUsage: "KIND[,KIND…] NAME… | KIND/NAME… | KIND[,KIND…] -l SELECTOR | KIND[,KIND…] --all | -f FILE",
		UsageText: `skein delete deploy web               and its Pods
skein delete pod/web-1 pod/web-2      several, of any kind
skein delete deploy,svc -l app=web    all that a selector finds
skein delete pods --all               all of the namespace
skein delete pod web-1 --now          it has a second to end; --force: none
skein delete -f web.yaml              what a manifest names`,
		Flags: slices.Concat(cmdutil.TargetFlags(), []cli.Flag{
			&cli.StringFlag{Name: "field-selector", Usage: "those whose fields match `SELECTOR`: status.phase=Failed"},
		}, cmdutil.AllFlags(), []cli.Flag{
			&cli.BoolFlag{Name: "now", Usage: "Pods have one second to end by themselves"},
			&cli.BoolFlag{Name: "force", Usage: "Pods have no time to end, and are forgotten at once, also where their node does not answer"},
			&cli.BoolFlag{Name: "wait", Value: true, Usage: "wait until they are gone; =false: as --no-wait"},
			&cli.Int64Flag{Name: "grace-period", Value: -1, Usage: "`SECONDS` for Pods to end by themselves; -1: what each asks for"},
			&cli.BoolFlag{Name: "ignore-not-found", Usage: "objects that are gone already are no failure"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT` name: print the names of what was deleted, alone"},
		}, cmdutil.WaitFlags()),
		Action: s.Action(deleteObjects),
	}
}

func deleteObjects(s *cmdutil.Session, c *cli.Context) error {
	grace, err := gracePeriod(c)
	if err != nil {
		return err
	}
	if format := c.String("output"); format != "" && format != "name" {
		return clierr.Usage("", "there is no output format %q here: want name", format)
	}
	m, err := target.ReadManifests(s, c)
	if err != nil {
		return err
	}
	if m == nil && !c.Args().Present() {
		return clierr.MissingArg(c, "something to delete")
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
		Namespace: cluster.Namespace, LabelSelector: c.String("selector"), GraceSeconds: grace, IgnoreNotFound: c.Bool("ignore-not-found"),
	}
	if target.SelectedByFlags(c) && !c.IsSet("ignore-not-found") {
		request.IgnoreNotFound = true // nobody named what has gone since it was found, maybe with another
	}
	if request.Objects, err = toDelete(s, c, cluster, m); err != nil {
		return err
	}
	if m != nil {
		request.Manifest, request.Filename, request.FileLines = m.Data, m.Name, m.FileLines()
		request.EnforceNamespace = s.NamespaceSet
	} else if len(request.GetObjects()) == 0 {
		fmt.Fprintln(s.Stderr, "nothing to delete")
		s.NoteMissingNamespace(c, cluster.Namespace)
		return nil
	}
	if request.GetObjects() != nil && request.GetObjects()[0].GetName() != "" {
		request.LabelSelector = "" // it has been heeded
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

// gracePeriod is how long Pods have to end, in seconds; -1: what each asks for.
func gracePeriod(c *cli.Context) (int64, error) {
	grace := c.Int64("grace-period")
	set := c.IsSet("grace-period") && grace >= 0
	switch {
	case c.Bool("now") && (set || c.Bool("force")), c.Bool("force") && set && grace > 0:
		return 0, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--now, --force and --grace-period contradict each other")
	case c.Bool("now"):
		return 1, nil
	case c.Bool("force"):
		return 0, nil
	}
	return grace, nil
}

// toDelete is what the arguments mean. A selector of labels in one namespace is
// left to the server.
func toDelete(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, manifest *manifest.Manifest) ([]*skeinv1.ObjectRef, error) {
	refs, err := resource.ParseRefs(c.Args().Slice(), cluster.Namespace)
	if err != nil {
		return nil, err
	}
	several := target.SelectedByFlags(c)
	switch {
	case manifest != nil && len(refs) > 0:
		return nil, clierr.UnexpectedArg(c, c.Args().First())
	case manifest != nil && several, len(refs) > 0 && refs[0].GetName() != "" && (several || c.Bool("all-namespaces")):
		return nil, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "a selector, or --all, goes with a kind alone")
	case manifest == nil && refs[0].GetName() == "" && !several && len(resource.LookupKind(refs[0].GetKind()).Names) == 1:
		return nil, resource.MissingNameError(cluster, c, refs[0].GetKind())
	case manifest == nil && refs[0].GetName() == "" && !several:
		return nil, clierr.MissingArg(c, "a name or a selector, or --all")
	case c.Bool("all") && c.String("selector") != "":
		return nil, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--all and a selector contradict each other")
	case manifest != nil || refs[0].GetName() != "":
		return refs, nil
	}
	refs = slices.DeleteFunc(refs, func(ref *skeinv1.ObjectRef) bool { return ref.GetKind() == "revisions" && len(refs) > 1 }) // they go with their Deployments
	if c.String("field-selector") == "" && !c.Bool("all") && !c.Bool("all-namespaces") {
		return refs, nil
	}
	slices.SortStableFunc(refs, func(a, b *skeinv1.ObjectRef) int { return makes(b) - makes(a) })
	return resource.Find(cluster, c, refs)
}

// makes is 1 of a kind that makes others anew, and so goes first.
func makes(ref *skeinv1.ObjectRef) int {
	if resource.LookupKind(ref.GetKind()).Name == "Deployment" {
		return 1
	}
	return 0
}
