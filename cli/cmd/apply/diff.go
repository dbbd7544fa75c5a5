package apply

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/project/adapt"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/project/images"
	"github.com/skein-dev/skein/cli/internal/project/network"
	"github.com/skein-dev/skein/cli/internal/project/preflight"
	"github.com/skein-dev/skein/cli/internal/project/preview"
	"github.com/skein-dev/skein/cli/internal/project/variables"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewDiffCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "diff",
		Category:  cmdutil.GroupInspect,
		Usage:     "show what \"skein apply\" would change",
		ArgsUsage: "-f FILE|DIR|-",
		UsageText: `skein diff -f web.yaml
skein diff -f manifests/ --prune -l app=shop  also show deletions
skein diff -f web.yaml || skein apply -f web.yaml`,
		Description: "The comparison includes the server's defaults. The exit code is 0 if nothing would change, " +
			"1 if something would, and 2 or higher on errors. Changed Secret values are marked but not " +
			"shown, and conflicts appear as warnings. Requires the edit role, because the server " +
			"simulates the change.",
		Flags:  append(append(append(cmdutil.ManifestFlags(), projectflags.Flags()...), projectflags.NodeFlag(), inPlaceFlag(), projectflags.PullFlag(), projectflags.TrialFlag(), projectflags.EnvFromClusterFlag(), unsupportedFlag()), pruneFlags()...),
		Action: s.Action(runDiff),
	}
}

// exitDiffers is the exit code when there are differences, as in diff(1).
const exitDiffers = 1

func runDiff(s *cmdutil.Session, c *cli.Context) error {
	err := showDiff(s, c)
	if err == nil || errors.Is(err, clierr.ExitStatus(exitDiffers)) || c.Context.Err() != nil {
		return err
	}
	f := *clierr.From(err)
	if f.Code == exitDiffers {
		f.Code = clierr.ExitUsage
	}
	return &f
}

func showDiff(s *cmdutil.Session, c *cli.Context) error {
	request, manifest, cluster, err := applyRequest(s, c, true)
	if err != nil {
		return err
	}
	request.Diff = true
	request.DryRun = true
	response, err := cluster.Apply(c.Context, request)
	if err != nil {
		return manifest.Locate(err)
	}
	s.Warn(manifest.LocateAll(response.GetWarnings()))
	changes := response.GetApplied()
	if manifest.Project != nil {
		networkChanges, err := network.DryRun(c.Context, cluster, manifest)
		if err != nil {
			return err
		}
		network.PrintPlan(projectflags.Parse(s, c), manifest)
		changes = append(networkChanges, variables.WithoutRecord(changes)...)
	}
	if manifest.Project != nil && request.GetPruneSelector() == "" {
		orphans, err := preflight.Deletions(c.Context, cluster, manifest, request)
		if err != nil {
			return err
		}
		changes = append(changes, orphans...)
	}
	differs := false
	for _, applied := range changes {
		for _, conflict := range applied.GetConflicts() {
			fmt.Fprintf(s.Stderr, "warning: %s\n", textutil.Sanitize(manifest.LocateText(conflict)))
		}
		if text := applied.GetDiff(); text != "" {
			differs = true
			fmt.Fprint(s.Stdout, colorize(s, textutil.Sanitize(text)))
		}
	}
	if manifest.Project != nil {
		for _, dir := range convert.EditedDirs(c.Context, cluster, manifest.Project.LocalCopies) {
			differs = true
			fmt.Fprintf(s.Stdout, "Files %s and persistentvolumeclaim/%s differ\n", textutil.Sanitize(localfiles.DisplayPath(dir.Path)), textutil.Sanitize(dir.Claim))
		}

		planned, err := project.PrintPlan(c.Context, projectflags.Parse(s, c), cluster, manifest, request)
		if err != nil {
			return err
		}
		differs = differs || planned
	}

	if differs {
		return clierr.ExitStatus(exitDiffers)
	}
	return nil
}

// colorize adds color to a unified diff if stdout is a terminal.
func colorize(s *cmdutil.Session, text string) string {
	if !s.OutTTY || !cmdutil.ColorEnabled() {
		return text
	}
	var out strings.Builder
	for line := range strings.Lines(text) {
		color := ""
		switch line[0] {
		case '-':
			color = "\x1b[31m"
		case '+':
			color = "\x1b[32m"
		case '@':
			color = "\x1b[36m"
		}
		if color != "" {
			line = color + strings.TrimSuffix(line, "\n") + "\x1b[0m\n"
		}
		out.WriteString(line)
	}
	return out.String()
}

func pruneFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "prune", Aliases: []string{"remove-orphans"}, Usage: "delete services that were removed from a Compose file; with -l, delete previously applied " +
			"objects that are no longer in the manifests, in the namespaces that the manifests use"},
		&cli.StringFlag{Name: "selector", Aliases: []string{"l"}, Usage: "with --prune, delete only objects that match the label `SELECTOR`, such as app=shop"},
	}
}

// pruneSelector returns the selector for objects that may be pruned, or "" if pruning is off.
func pruneSelector(c *cli.Context, project *compose.Manifest) (string, error) {
	selector := strings.TrimSpace(c.String("selector"))
	prune := c.Bool("prune")
	switch {
	case prune && project != nil:
		return strings.TrimPrefix(selector+","+project.OrphanSelector(), ","), nil
	case prune && selector == "":
		return "", clierr.Usage("pass a label that all the objects share: --prune -l app=shop", "--prune requires a selector; nothing was changed")
	case !prune && selector != "":
		return "", clierr.Usage("add --prune", "-l selects objects to prune and requires --prune")
	}
	return selector, nil
}

// applyRequest builds the request from the flags that apply and diff share.
func applyRequest(s *cmdutil.Session, c *cli.Context, dryRun bool) (*skeinv1.ApplyRequest, *manifest.Manifest, *client.Cluster, error) {
	if c.Args().Present() {
		name := c.Args().First()
		hint := c.Command.HelpName + " -f " + textutil.ShellQuote(name)
		if c.NumFlags() > 0 { // a complete command would drop flags such as --dry-run
			hint = "put -f before " + textutil.ShellQuote(name)
		}
		if _, err := os.Stat(name); err != nil && c.IsSet("filename") && !strings.ContainsAny(name, "./") { // a service name, as in "docker compose up web"
			hint = "omit " + textutil.ShellQuote(name) + ": this command applies to all services in a Compose file and skips unchanged ones"
		}
		return nil, nil, nil, clierr.Usage(hint, "use -f to specify files")
	}
	if err := target.DefaultToComposeFile(c); err != nil {
		return nil, nil, nil, err
	}
	if err := project.CheckTrialFlags(projectflags.Parse(s, c)); err != nil {
		return nil, nil, nil, err
	}
	if err := preview.EnsureAccess(c.Context, projectflags.Parse(s, c), dryRun); err != nil {
		return nil, nil, nil, err
	}
	manifest, err := target.ReadManifestsWith(s, c, preview.CheckBeforeBuild(projectflags.Parse(s, c), images.Inspector(projectflags.Parse(s, c), dryRun)))
	if err != nil {
		return nil, nil, nil, err
	}
	if manifest == nil {
		f := clierr.MissingArg(c, "a manifest")
		if found := target.ManifestsHere(c); found != "" {
			f.Hint = fmt.Sprintf(`found %s in this directory; add "-f ." to your command`, found)
		}
		return nil, nil, nil, f
	}
	if c.Bool("trial") && manifest.Project == nil {
		return nil, nil, nil, clierr.Usage("", "--trial requires a Compose file")
	}
	if c.Bool("in-place") && manifest.Project == nil {
		return nil, nil, nil, clierr.Usage("", "--in-place requires a Compose file")
	}
	selector, err := pruneSelector(c, manifest.Project)
	if err != nil {
		return nil, nil, nil, err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return nil, nil, nil, err
	}
	if manifest.Project != nil {
		if manifest, err = adapt.ToCluster(c.Context, projectflags.Parse(s, c), cluster, manifest); err != nil {
			return nil, nil, nil, err
		}
	}
	return &skeinv1.ApplyRequest{
		Manifest: manifest.Data, Filename: manifest.Name,
		Namespace: cluster.Namespace, EnforceNamespace: s.NamespaceSet, PruneSelector: selector, AllowUnsupported: c.Bool("allow-unsupported"),
	}, manifest, cluster, nil
}
