package get

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewTopCommand(s *cmdutil.Session) *cli.Command {
	sortFlag := func() cli.Flag {
		return &cli.StringFlag{Name: "sort-by", Usage: "sort by `RESOURCE`, highest first: cpu or memory (default: by name)"}
	}
	output := func() cli.Flag {
		return &cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: wide"}
	}
	header := func() cli.Flag { return &cli.BoolFlag{Name: "no-headers", Usage: "omit the column headers"} }
	return &cli.Command{
		Name:     "top",
		Category: cmdutil.GroupInspect,
		Usage:    "show node and Pod resource usage, and Ingress traffic",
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
skein top pods -A --sort-by cpu  all namespaces, busiest first
skein top pods -l app=web --containers
skein top pods -o wide           add CPU throttling and the node`,
				Flags: []cli.Flag{
					cmdutil.SelectorFlag(), &cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "include all namespaces"},
					&cli.BoolFlag{Name: "containers", Usage: "show each container separately"}, sortFlag(), output(), header(),
				},
				Action: func(c *cli.Context) error { return top(s, c, "pods") },
			},
			topRequests(s, "ingress", "ingresses", []string{"ingresses", "ing"}, header()),
			topRequests(s, "httproute", "httproutes.gateway.networking.k8s.io", []string{"httproutes"}, header()),
			topRequests(s, "grpcroute", "grpcroutes.gateway.networking.k8s.io", []string{"grpcroutes"}, header()),
		},
	}
}

// topRequests returns the subcommand for a kind whose rules the router serves.
func topRequests(s *cmdutil.Session, name, kind string, aliases []string, header cli.Flag) *cli.Command {
	return &cli.Command{
		Name: name, Aliases: aliases, ArgsUsage: "[" + strings.ToUpper(name) + "]",
		Usage:     "show the request rate, errors and latency of each host and path",
		UsageText: "skein top " + name + "\nskein top " + name + " -A --sort-by requests  all namespaces, busiest first",
		Description: "Measures the requests on all nodes for two seconds. P50 and P99 are estimates of the time until the " +
			"response header. ACTIVE counts requests in progress, including WebSockets.",
		Flags: []cli.Flag{
			cmdutil.SelectorFlag(), &cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "include all namespaces"},
			&cli.StringFlag{Name: "sort-by", Usage: "sort by `COLUMN`, highest first: requests (default: by name)"}, header,
		},
		Action: func(c *cli.Context) error { return top(s, c, kind) },
	}
}

func top(s *cmdutil.Session, c *cli.Context, kind string) error {
	if c.NArg() > 1 {
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	if c.Args().Present() && c.String("selector") != "" {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "a selector cannot be used with a name")
	}
	if format := c.String("output"); format != "" && format != "wide" {
		return clierr.Usage("", "unsupported output format %s: use wide; for machine-readable data, see docs/reference/metrics.md in the manual", format)
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	name := c.Args().First()
	selector := c.String("selector")
	if kind == "pods" && name != "" {
		target.EnterProject(s, c, cluster, name)
		if ref, _ := live.ContainerRef(c.Context, cluster, cluster.Namespace, name); resource.LookupKind(ref.GetKind()).Name != "Pod" {
			object, _, err := resource.Read(c.Context, cluster, ref)
			if err != nil {
				return err
			}
			name = ""
			selector = resource.PodSelector(object)
		}
	}
	request := &skeinv1.TopRequest{
		Kind: kind, Namespace: cluster.Namespace, AllNamespaces: c.Bool("all-namespaces"), Name: name,
		LabelSelector: selector, Containers: c.Bool("containers"), SortBy: c.String("sort-by"), Wide: c.String("output") == "wide",
	}
	if kind != "nodes" && name == "" && !request.GetAllNamespaces() {
		if err := topProject(s, c, cluster, request); err != nil {
			return err
		}
	}
	resp, err := cluster.Top(c.Context, request)
	if err != nil {
		return err
	}
	for _, n := range resp.GetNotices() {
		fmt.Fprintf(s.Stderr, "note: %s\n", textutil.Sanitize(s.Qualify(n)))
	}
	if len(resp.GetTable().GetRows()) == 0 {
		fmt.Fprintf(s.Stderr, "no usage data for %s%s\n", strings.TrimSuffix(kind, "s")+"s", namespaceSuffix(cluster, kind, c.Bool("all-namespaces")))
		return nil
	}
	table := &output.Table{Columns: resp.GetTable().GetColumns(), Now: s.Now}
	var rows [][]string
	for _, row := range resp.GetTable().GetRows() {
		rows = append(rows, table.FormatCells(row))
	}
	return table.Print(s.Text(), !c.Bool("no-headers"), rows)
}

// topProject switches request to the Compose project in the working directory if no Pods are
// running in the selected namespace.
func topProject(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, request *skeinv1.TopRequest) error {
	project, err := projectflags.ProjectName(s, c)
	if err != nil || project == "" || project == cluster.Namespace {
		return nil //nolint:nilerr // ignore errors: the Compose file is optional here
	}
	current, err := cluster.Top(c.Context, request)
	if err == nil && len(current.GetTable().GetRows()) == 0 && resource.Exists(c.Context, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: project}) {
		cluster.Namespace = project
		request.Namespace = project
	}
	return err
}

func namespaceSuffix(cluster *client.Cluster, kind string, all bool) string {
	if all || kind == "nodes" {
		return ""
	}
	return " in namespace " + cluster.Namespace
}
