package compose

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func runPs(s *cmdutil.Session, c *cli.Context) error {
	project, err := projectflags.ProjectName(s, c)
	if err != nil {
		return err
	}
	if project != "" {
		if err := c.Set("namespace", project); err != nil {
			return err
		}
	}
	if c.Args().Present() && c.String("selector") != "" {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "a selector cannot be used with service names")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	if c.Args().Present() {
		if err := c.Set("selector", serviceSelector(c, cluster)); err != nil {
			return err
		}
	}
	if c.Bool("services") {
		return listServices(s, c, cluster)
	}

	request := listing.NewRequest(c, &skeinv1.ObjectRef{Kind: "pods", Namespace: cluster.Namespace})
	request.ImagesAndPorts = true
	if err := listing.Run(s, c, cluster, []*skeinv1.GetRequest{request}); err != nil {
		return err
	}
	if project != "" && resource.IsMissing(c.Context, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: project}) {
		hintProjectName(s, c, cluster)
	}
	if project != "" {
		noteScheduled(s, c, cluster)
	}
	return nil
}

// serviceSelector returns the selector for the Pods of the services that the arguments name.
func serviceSelector(c *cli.Context, cluster *client.Cluster) string {
	var apps []string
	for _, name := range c.Args().Slice() {
		app := compose.Namespace(name) // service names are normalized like project names
		if ref, container := live.ContainerRef(c.Context, cluster, cluster.Namespace, app); container != "" && ref.GetKind() != "job" {
			app = ref.GetName()
		}
		apps = append(apps, app)
	}
	return "app in (" + strings.Join(apps, ",") + ")"
}

// noteScheduled prints the scheduled services, which have no Pod before their first run. It prints
// nothing unless the output is a table.
func noteScheduled(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) {
	if format := c.String("output"); format != "" && format != "wide" || c.Bool("quiet") {
		return
	}
	cronJobs, _ := live.ScheduledServices(c.Context, cluster, c.String("selector")) // the list of Pods is still valid
	for _, o := range cronJobs {
		schedule, _ := output.Field(o.Fields, "spec", "schedule").(string)
		zone, _ := output.Field(o.Fields, "spec", "timeZone").(string)
		text := fmt.Sprintf(`%s runs on the schedule %q (%s); "skein runs %[1]s" lists its runs`, o.Name(), schedule, cmp.Or(zone, "UTC"))
		fmt.Fprintf(s.Stderr, "note: %s\n", textutil.Sanitize(s.Qualify(text)))
	}
}

// listServices prints the names of the workloads in a project or namespace.
func listServices(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) error {
	for _, kind := range []string{"deployments", "daemonsets"} {
		resp, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: kind, Namespace: cluster.Namespace, LabelSelector: c.String("selector")})
		if err != nil {
			return err
		}
		for _, row := range resp.GetTable().GetRows() {
			_, name, _ := strings.Cut(row.GetKey(), "/")
			fmt.Fprintln(s.Stdout, textutil.Sanitize(name))
		}
	}

	cronJobs, err := live.ScheduledServices(c.Context, cluster, c.String("selector"))
	for _, o := range cronJobs {
		fmt.Fprintln(s.Stdout, textutil.Sanitize(o.Name()))
	}
	return err
}

// hintProjectName prints a hint if the Compose file was applied under another project name with -p,
// and the current command does not have that flag.
func hintProjectName(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) {
	if c.String("project-name") != "" {
		return
	}
	files := c.StringSlice("filename")
	if found := manifest.ComposeOptions(c, projectflags.Dir(c)).Find(); len(found) > 0 {
		files = found
	}
	if len(files) == 0 {
		return
	}
	file, err := filepath.Abs(files[0])
	if err != nil {
		return
	}
	resp, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: "namespaces", Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return
	}
	list, _ := output.SplitList(resp.GetDocument())
	for _, raw := range list {
		var namespace map[string]any
		if json.Unmarshal(raw, &namespace) != nil || output.Field(namespace, "metadata", "annotations", compose.FileAnnotation) != file {
			continue
		}
		name := textutil.Sanitize(fmt.Sprint(output.Field(namespace, "metadata", "name")))
		if name == cluster.Namespace {
			continue // the command has already searched this namespace
		}
		fmt.Fprintf(s.Stderr, "hint: this file was applied as project %s: %s -p %s\n", name, c.Command.HelpName, textutil.ShellQuote(name))
	}
}

func NewPsCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "ps",
		Category:  cmdutil.GroupInspect,
		Usage:     "list the Pods of a Compose project, with their images and ports",
		ArgsUsage: "[SERVICE…] [-f FILE | -p NAME]",
		UsageText: `skein ps                   use this directory's project, or the namespace
skein ps web db            list only these services
skein ps --services        list service names
skein ps -p shop -o wide   select the project by name
skein -n shop logs web -f  follow a service's logs`,
		Flags: append(append(append(cmdutil.ManifestFlags(), projectflags.Flags()...), cmdutil.ListFlags()...),
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "no effect; finished Pods are always listed"},
			&cli.BoolFlag{Name: "services", Usage: "list service names instead of Pods"}),
		Action: s.Action(runPs),
	}
}
