package get

import (
	"strings"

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
		&cli.StringFlag{Name: "since", Usage: "show events newer than `AGE`, which is a duration or a time, including archived ones"},
		&cli.StringFlag{Name: "since-time", Usage: "like --since, with a `TIME` such as 2026-01-02T15:04:05Z"},
		&cli.StringFlag{Name: "types", Usage: "show only events of these comma-separated `TYPES`: Normal, Warning"},
		&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "watch for new events until Ctrl-C"},
	)
	return &cli.Command{
		Name:     "events",
		Category: cmdutil.GroupInspect,
		Usage:    "show recent events",
		UsageText: `skein events                  events in the namespace, newest last
skein events --for pod/web-1  events for one object
skein events --since 2d --types Warning
skein events -A -w            watch events in all namespaces`,
		Flags:  flags,
		Action: s.Action(runEvents),
	}
}

func runEvents(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	since, err := cmdutil.Since(c, s.Now())
	if err != nil {
		return err
	}
	if since > 0 && c.Bool("watch") {
		return clierr.Usage("", "--since and --watch cannot be used together")
	}
	selectors, err := typeSelector(c.String("types"))
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	request := &skeinv1.GetRequest{Kind: "events", Namespace: cluster.Namespace, AllNamespaces: c.Bool("all-namespaces"), SinceMs: since.Milliseconds()}
	if c.IsSet("for") {
		refs, err := resource.ParseRefs([]string{c.String("for")}, cluster.Namespace)
		if err != nil {
			return err
		}
		if refs[0].GetName() == "" {
			return clierr.Usage("", "--for %q: expected KIND/NAME", c.String("for"))
		}
		k := resource.ResolveKind(c.Context, cluster, refs[0].GetKind())
		selectors = append(selectors, "involvedObject.kind="+k.Name, "involvedObject.name="+refs[0].GetName())
		if k.ClusterScoped {
			request.AllNamespaces = true // events for a node can be in any namespace
		}
	}
	request.FieldSelector = strings.Join(selectors, ",")
	return listing.Run(s, c, cluster, []*skeinv1.GetRequest{request})
}

// typeSelector returns the field selector terms for the value of --types.
func typeSelector(list string) ([]string, error) {
	if list == "" {
		return nil, nil
	}
	var normal, warning bool
	for name := range strings.SplitSeq(list, ",") {
		switch strings.ToLower(strings.TrimSpace(name)) {
		case "normal":
			normal = true
		case "warning":
			warning = true
		default:
			return nil, clierr.Usage("", "--types %q: expected Normal, Warning or both", list)
		}
	}
	switch {
	case normal && warning:
		return nil, nil
	case normal:
		return []string{"type=Normal"}, nil
	}
	return []string{"type=Warning"}, nil
}
