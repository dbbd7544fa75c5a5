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
		&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "of all namespaces"},
		&cli.StringFlag{Name: "for", Usage: "about one object, `KIND/NAME`"},
		&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "and then every new one, until Ctrl-C"},
	)
	return &cli.Command{
		Name:     "events",
		Category: cmdutil.GroupSee,
		Usage:    "show recent events",
		UsageText: `skein events                          of the namespace, the newest last
skein events --for pod/web-1          about one object
skein events -A -w                    all there are, and then as they happen`,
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
			return clierr.Usage("", "--for %q: want KIND/NAME", c.String("for"))
		}
		k := resource.LookupKind(refs[0].GetKind())
		request.FieldSelector = "involvedObject.kind=" + k.Name + ",involvedObject.name=" + refs[0].GetName()
		if k.ClusterScoped {
			request.AllNamespaces = true // events about a node stand in some namespace
		}
	}
	return listing.Run(s, c, cluster, []*skeinv1.GetRequest{request})
}
