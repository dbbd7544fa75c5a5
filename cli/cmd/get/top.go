package get

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewTopCommand(s *cmdutil.Session) *cli.Command {
	sortFlag := func() cli.Flag {
		return &cli.StringFlag{Name: "sort-by", Usage: "the largest first: `WHAT` is cpu or memory; else by name"}
	}
	output := func() cli.Flag {
		return &cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT` wide: with more columns"}
	}
	header := func() cli.Flag { return &cli.BoolFlag{Name: "no-headers", Usage: "without the line of headers"} }
	return &cli.Command{
		Name:     "top",
		Category: cmdutil.GroupSee,
		Usage:    "show the CPU and memory usage of nodes and Pods",
		Subcommands: []*cli.Command{
			{
				Name: "nodes", Aliases: []string{"node", "no"}, ArgsUsage: "[NODE]",
				Usage: "show the CPU and memory usage of nodes",
				UsageText: `skein top nodes
skein top nodes --sort-by memory`,
				Flags:  []cli.Flag{cmdutil.SelectorFlag(), sortFlag(), output(), header()},
				Action: func(c *cli.Context) error { return top(s, c, "nodes") },
			},
			{
				Name: "pods", Aliases: []string{"pod", "po"}, ArgsUsage: "[POD]",
				Usage: "show the CPU and memory usage of Pods",
				UsageText: `skein top pods
skein top pods -A --sort-by cpu       of all namespaces, the busiest first
skein top pods -l app=web --containers
skein top pods -o wide                how much their CPU limits hold them back, and where they run`,
				Flags: []cli.Flag{
					cmdutil.SelectorFlag(), &cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "of all namespaces"},
					&cli.BoolFlag{Name: "containers", Usage: "a line for each container"}, sortFlag(), output(), header(),
				},
				Action: func(c *cli.Context) error { return top(s, c, "pods") },
			},
		},
	}
}

func top(s *cmdutil.Session, c *cli.Context, kind string) error {
	if c.NArg() > 1 {
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	if c.Args().Present() && c.String("selector") != "" {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "a selector stands in place of a name")
	}
	if format := c.String("output"); format != "" && format != "wide" {
		return clierr.Usage("", "-o %s: top has the format wide alone; for programs there are metrics, see docs/reference/metrics.md", format)
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	name, selector := c.Args().First(), c.String("selector")
	if kind == "pods" && name != "" {
		target.EnterProject(s, c, cluster, name)
		if ref := resource.PodRef(c.Context, cluster, cluster.Namespace, name); resource.LookupKind(ref.GetKind()).Name != "Pod" {
			object, _, err := resource.Read(c.Context, cluster, ref)
			if err != nil {
				return err
			}
			name, selector = "", resource.PodSelector(object)
		}
	}
	request := &skeinv1.TopRequest{
		Kind: kind, Namespace: cluster.Namespace, AllNamespaces: c.Bool("all-namespaces"), Name: name,
		LabelSelector: selector, Containers: c.Bool("containers"), SortBy: c.String("sort-by"), Wide: c.String("output") == "wide",
	}
	if kind == "pods" && name == "" && !request.GetAllNamespaces() {
		if err := topProject(s, c, cluster, request); err != nil {
			return err
		}
	}
	answer, err := cluster.Top(c.Context, request)
	if err != nil {
		return err
	}
	for _, n := range answer.GetNotices() {
		fmt.Fprintf(s.Stderr, "note: %s\n", textutil.Sanitize(s.Qualify(n)))
	}
	if len(answer.GetTable().GetRows()) == 0 {
		fmt.Fprintf(s.Stderr, "no %s use anything%s\n", strings.TrimSuffix(kind, "s")+"s", within(cluster, kind, c.Bool("all-namespaces")))
		return nil
	}
	g := &output.Table{Columns: answer.GetTable().GetColumns(), Now: s.Now}
	var rows [][]string
	for _, row := range answer.GetTable().GetRows() {
		rows = append(rows, g.FormatCells(row))
	}
	return g.Print(s.Stdout, !c.Bool("no-headers"), rows)
}

// topProject looks into the project in this folder where nothing runs in the usual namespace.
func topProject(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, request *skeinv1.TopRequest) error {
	project, err := project.Name(s, c)
	if err != nil || project == "" || project == cluster.Namespace {
		return nil //nolint:nilerr // a file that is wrong is told by those who need it
	}
	usual, err := cluster.Top(c.Context, request)
	if err == nil && len(usual.GetTable().GetRows()) == 0 && resource.Exists(c.Context, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: project}) {
		cluster.Namespace, request.Namespace = project, project
	}
	return err
}

func within(cluster *client.Cluster, kind string, all bool) string {
	if all || kind == "nodes" {
		return ""
	}
	return " in namespace " + cluster.Namespace
}
