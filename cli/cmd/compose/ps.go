package compose

import (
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
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func runPs(s *cmdutil.Session, c *cli.Context) error {
	project, err := project.Name(s, c)
	if err != nil {
		return err
	}
	if project != "" {
		if err := c.Set("namespace", project); err != nil {
			return err
		}
	}
	if names := c.Args().Slice(); len(names) > 0 {
		if c.String("selector") != "" {
			return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "a selector stands in place of names")
		}
		for i, name := range names {
			names[i] = compose.Namespace(name) // objects are called by the same rule
		}
		if err := c.Set("selector", "app in ("+strings.Join(names, ",")+")"); err != nil {
			return err
		}
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	if c.Bool("services") {
		return listServices(s, c, cluster)
	}
	if err := listing.Run(s, c, cluster, []*skeinv1.GetRequest{listing.NewRequest(c, &skeinv1.ObjectRef{Kind: "pods", Namespace: cluster.Namespace})}); err != nil {
		return err
	}
	if project != "" && resource.IsMissing(c.Context, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: project}) {
		tellOtherName(s, c, cluster)
	}
	return nil
}

// listServices prints the names of what runs for a project, or in a namespace.
func listServices(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) error {
	for _, kind := range []string{"deployments", "daemonsets"} {
		answer, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: kind, Namespace: cluster.Namespace, LabelSelector: c.String("selector")})
		if err != nil {
			return err
		}
		for _, row := range answer.GetTable().GetRows() {
			_, name, _ := strings.Cut(row.GetKey(), "/")
			fmt.Fprintln(s.Stdout, textutil.Sanitize(name))
		}
	}
	return nil
}

// tellOtherName says by which name the Compose file that is meant was applied with -p, for those who
// leave that out later.
func tellOtherName(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) {
	if c.String("project-name") != "" {
		return
	}
	files := c.StringSlice("filename")
	if found := manifest.ComposeOptions(c, project.NamedFolder(c)).Find(); len(found) > 0 {
		files = found
	}
	if len(files) == 0 {
		return
	}
	file, err := filepath.Abs(files[0])
	if err != nil {
		return
	}
	answer, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: "namespaces", Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return
	}
	list, _ := output.SplitList(answer.GetDocument())
	for _, raw := range list {
		var namespace map[string]any
		if json.Unmarshal(raw, &namespace) != nil || output.Field(namespace, "metadata", "annotations", compose.FileAnnotation) != file {
			continue
		}
		name := textutil.Sanitize(fmt.Sprint(output.Field(namespace, "metadata", "name")))
		if name == cluster.Namespace {
			continue // that is where nothing was found
		}
		fmt.Fprintf(s.Stderr, "hint: that file was applied as the project %s: %s -p %s\n", name, c.Command.HelpName, textutil.ShellQuote(name))
	}
}

func NewPsCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "ps",
		Category:  cmdutil.GroupSee,
		Usage:     "list the Pods of a Compose file",
		ArgsUsage: "[SERVICE…] [-f FILE | -p NAME]",
		UsageText: `skein ps                              the project of the Compose file in this folder, or the namespace
skein ps web db                       of these services alone
skein ps --services                   the names of its services
skein ps -p shop -o wide              a project by its name
skein -n shop logs web -f             its output`,
		Flags: append(append(append(cmdutil.ManifestFlags(), project.Flags()...), cmdutil.ListFlags()...),
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "changes nothing: Pods that have ended are listed anyway"},
			&cli.BoolFlag{Name: "services", Usage: "the names of services, in place of their Pods"}),
		Action: s.Action(runPs),
	}
}
