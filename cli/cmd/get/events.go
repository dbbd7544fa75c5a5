package get

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewEventsCommand(s *cmdutil.Session) *cli.Command {
	flags := append(cmdutil.OutputFlags(),
		&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "include all namespaces"},
		&cli.StringFlag{Name: "for", Usage: "show only events for `KIND/NAME`"},
		&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "watch for new events until Ctrl-C"},
	)
	return &cli.Command{
		Name:     "events",
		Category: cmdutil.GroupInspect,
		Usage:    "show recent events",
		UsageText: `skein events                  events in the namespace, newest last
skein events --for pod/web-1  events for one object
skein events -A -w            watch events in all namespaces`,
		Flags:  flags,
		Action: s.Action(runEvents),
	}
}

func runEvents(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	request := &skeinv1.GetRequest{Kind: "events", Namespace: cluster.Namespace, AllNamespaces: c.Bool("all-namespaces")}
	if c.IsSet("for") {
		refs, err := resource.ParseRefs([]string{c.String("for")}, cluster.Namespace)
		if err != nil {
			return err
		}
		if refs[0].GetName() == "" {
			return clierr.Usage("", "--for %q: expected KIND/NAME", c.String("for"))
		}
		k := resource.LookupKind(refs[0].GetKind())
		request.FieldSelector = "involvedObject.kind=" + k.Name + ",involvedObject.name=" + refs[0].GetName()
		if k.ClusterScoped {
			request.AllNamespaces = true // events for a node can be in any namespace
		}
	}
	return listing.Run(s, c, cluster, []*skeinv1.GetRequest{request})
}
