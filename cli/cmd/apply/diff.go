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
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewDiffCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "diff",
		Category:  cmdutil.GroupSee,
		Usage:     "show what \"skein apply\" would change",
		ArgsUsage: "-f FILE|DIR|-",
		UsageText: `skein diff -f web.yaml
skein diff -f manifests/ --prune -l app=shop      and what would go
skein diff -f web.yaml || skein apply -f web.yaml`,
		Description: "The cluster compares, after filling in defaults. The exit code is 0 if nothing would change, 1 if something would, and 2 or more on errors. Of Secrets it shows which values change, not the values. Conflicts, which apply would refuse, are shown as warnings. It takes a token of the role edit, as \"skein apply --dry-run\" does: both have the cluster try the change.",
		Flags:       append(append(append(cmdutil.ManifestFlags(), project.Flags()...), project.NodeFlag(), project.PullFlag(), unsupportedFlag()), pruneFlags()...),
		Action:      s.Action(runDiff),
	}
}

// exitDiffers is how diff says that there are differences, as diff itself does.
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
	request.Diff, request.DryRun = true, true // a build that knows no diff must change nothing
	response, err := cluster.Apply(c.Context, request)
	if err != nil {
		return manifest.Locate(err)
	}
	if !response.GetHeeded() {
		return clierr.Failed("see its version with \"skein version\"", "the leader has an older build, which cannot compare")
	}
	s.Warn(manifest.LocateAll(response.GetWarnings()))
	changes := response.GetApplied()
	if manifest.Project != nil && request.GetPruneSelector() == "" {
		gone, err := project.PreviewOrphans(c, cluster, manifest, request)
		if err != nil {
			return err
		}
		changes = append(changes, gone...)
	}
	differs := false
	for _, applied := range changes {
		for _, conflict := range applied.GetConflicts() {
			fmt.Fprintf(s.Stderr, "warning: %s\n", textutil.Sanitize(manifest.LocateText(conflict)))
		}
		if text := applied.GetDiff(); text != "" {
			differs = true
			fmt.Fprint(s.Stdout, coloured(s, textutil.Sanitize(text)))
		}
	}
	if manifest.Project != nil {
		for _, folder := range project.EditedFolders(c.Context, cluster, manifest.Project.Folders) {
			differs = true
			fmt.Fprintf(s.Stdout, "Files %s and persistentvolumeclaim/%s differ\n", textutil.Sanitize(project.DisplayPath(folder.Path)), textutil.Sanitize(folder.Claim))
		}
	}
	if differs {
		return clierr.ExitStatus(exitDiffers)
	}
	return nil
}

// coloured paints a unified diff, on a terminal.
func coloured(s *cmdutil.Session, text string) string {
	if !s.OutTTY || !cmdutil.ColorEnabled() {
		return text
	}
	var out strings.Builder
	for line := range strings.Lines(text) {
		colour := ""
		switch line[0] {
		case '-':
			colour = "\x1b[31m"
		case '+':
			colour = "\x1b[32m"
		case '@':
			colour = "\x1b[36m"
		}
		if colour != "" {
			line = colour + strings.TrimSuffix(line, "\n") + "\x1b[0m\n"
		}
		out.WriteString(line)
	}
	return out.String()
}

func pruneFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "prune", Aliases: []string{"remove-orphans"}, Usage: "delete what is no longer named: of a Compose file its former services; with -l what earlier manifests made in the same namespaces"},
		&cli.StringFlag{Name: "selector", Aliases: []string{"l"}, Usage: "with --prune: only what has labels that match `SELECTOR`: app=shop"},
	}
}

// pruneSelector is what may be deleted, "" for nothing.
func pruneSelector(c *cli.Context, project *compose.Manifest) (string, error) {
	selector := strings.TrimSpace(c.String("selector"))
	prune := c.Bool("prune")
	switch {
	case prune && project != nil:
		return strings.TrimPrefix(selector+","+project.Orphans(), ","), nil
	case prune && selector == "":
		return "", clierr.Usage("name a label that all objects of the set have: --prune -l app=shop", "--prune needs a selector; nothing was changed")
	case !prune && selector != "":
		return "", clierr.Usage("add --prune", "-l says what may be deleted, and goes with --prune")
	}
	return selector, nil
}

// applyRequest is what the flags of a set ask for.
func applyRequest(s *cmdutil.Session, c *cli.Context, dryRun bool) (*skeinv1.ApplyRequest, *manifest.Manifest, *client.Cluster, error) {
	if c.Args().Present() {
		name := c.Args().First()
		hint := c.Command.HelpName + " -f " + name
		if _, err := os.Stat(name); err != nil && c.IsSet("filename") && !strings.ContainsAny(name, "./") { // a service, as in "docker compose up web"
			hint = "leave out " + textutil.ShellQuote(name) + ": the command takes all services of a Compose file, and skips those that are unchanged"
		}
		return nil, nil, nil, clierr.Usage(hint, "name files with -f")
	}
	manifest, err := target.ReadManifestsWith(s, c, project.Inspector(s, c, dryRun))
	if err != nil {
		return nil, nil, nil, err
	}
	if manifest == nil {
		f := clierr.MissingArg(c, "a manifest")
		if what := target.ManifestsHere(c); what != "" {
			f.Hint = fmt.Sprintf("there is %s in this folder: %s -f .", what, c.Command.HelpName)
		}
		return nil, nil, nil, f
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
		if manifest, err = project.Adapt(s, c, cluster, manifest); err != nil {
			return nil, nil, nil, err
		}
	}
	return &skeinv1.ApplyRequest{
		Manifest: manifest.Data, Filename: manifest.Name, FileLines: manifest.FileLines(),
		Namespace: cluster.Namespace, EnforceNamespace: s.NamespaceSet, PruneSelector: selector, AllowUnsupported: c.Bool("allow-unsupported"),
	}, manifest, cluster, nil
}
