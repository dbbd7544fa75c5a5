package cli

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *session) diffCommand() *cli.Command {
	return &cli.Command{
		Name:      "diff",
		Category:  groupSee,
		Usage:     "show what \"skein apply\" would change",
		ArgsUsage: "-f FILE|DIR|-",
		UsageText: `skein diff -f web.yaml
skein diff -f manifests/ --prune -l app=shop      and what would go
skein diff -f web.yaml || skein apply -f web.yaml`,
		Description: "The cluster compares, after filling in defaults. The exit code is 0 if nothing would change, 1 if something would, and 2 or more on errors. Of Secrets it shows which values change, not the values. Conflicts, which apply would refuse, are shown as warnings. It takes a token of the role edit, as \"skein apply --dry-run\" does: both have the cluster try the change.",
		Flags:       append(append(append(manifestFlags(), projectFlags()...), nodeFlag(), pullFlag(), unsupportedFlag()), pruneFlags()...),
		Action:      s.diff,
	}
}

// exitDiffers is how diff says that there are differences, as diff itself does.
const exitDiffers = 1

func (s *session) diff(c *cli.Context) error {
	err := s.showDiff(c)
	if err == nil || errors.Is(err, exitStatus(exitDiffers)) || c.Context.Err() != nil {
		return err
	}
	f := *explain(err)
	if f.code == exitDiffers {
		f.code = exitUsage
	}
	return &f
}

func (s *session) showDiff(c *cli.Context) error {
	request, manifest, cluster, err := s.applyRequest(c, true)
	if err != nil {
		return err
	}
	request.Diff, request.DryRun = true, true // a build that knows no diff must change nothing
	response, err := cluster.Apply(c.Context, request)
	if err != nil {
		return manifest.locate(err)
	}
	if !response.GetHeeded() {
		return failed("see its version with \"skein version\"", "the leader has an older build, which cannot compare")
	}
	s.warn(manifest.locatedAll(response.GetWarnings()))
	changes := response.GetApplied()
	if manifest.project != nil && request.GetPruneSelector() == "" {
		gone, err := formerOnes(c, cluster, manifest, request)
		if err != nil {
			return err
		}
		changes = append(changes, gone...)
	}
	differs := false
	for _, applied := range changes {
		for _, conflict := range applied.GetConflicts() {
			fmt.Fprintf(s.stderr, "warning: %s\n", clean(manifest.located(conflict)))
		}
		if text := applied.GetDiff(); text != "" {
			differs = true
			fmt.Fprint(s.stdout, s.coloured(clean(text)))
		}
	}
	if manifest.project != nil {
		for _, folder := range cluster.editedFolders(c.Context, manifest.project.Folders) {
			differs = true
			fmt.Fprintf(s.stdout, "Files %s and persistentvolumeclaim/%s differ\n", clean(shownPath(folder.Path)), clean(folder.Claim))
		}
	}
	if differs {
		return exitStatus(exitDiffers)
	}
	return nil
}

// coloured paints a unified diff, on a terminal.
func (s *session) coloured(text string) string {
	if !s.outTTY || !colourful() {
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
		return "", usageError("name a label that all objects of the set have: --prune -l app=shop", "--prune needs a selector; nothing was changed")
	case !prune && selector != "":
		return "", usageError("add --prune", "-l says what may be deleted, and goes with --prune")
	}
	return selector, nil
}

// applyRequest is what the flags of a set ask for.
func (s *session) applyRequest(c *cli.Context, dryRun bool) (*skeinv1.ApplyRequest, *manifest, *cluster, error) {
	if c.Args().Present() {
		name := c.Args().First()
		hint := c.Command.HelpName + " -f " + name
		if _, err := os.Stat(name); err != nil && c.IsSet("filename") && !strings.ContainsAny(name, "./") { // a service, as in "docker compose up web"
			hint = "leave out " + quoted(name) + ": the command takes all services of a Compose file, and skips those that are unchanged"
		}
		return nil, nil, nil, usageError(hint, "name files with -f")
	}
	manifest, err := s.readManifestsWith(c, s.inspector(c, dryRun))
	if err != nil {
		return nil, nil, nil, err
	}
	if manifest == nil {
		f := missing(c, "a manifest")
		if what := manifestsHere(c); what != "" {
			f.hint = fmt.Sprintf("there is %s in this folder: %s -f .", what, c.Command.HelpName)
		}
		return nil, nil, nil, f
	}
	selector, err := pruneSelector(c, manifest.project)
	if err != nil {
		return nil, nil, nil, err
	}
	cluster, err := s.connect(c)
	if err != nil {
		return nil, nil, nil, err
	}
	if manifest.project != nil {
		if manifest, err = s.adaptProject(c, cluster, manifest); err != nil {
			return nil, nil, nil, err
		}
	}
	return &skeinv1.ApplyRequest{
		Manifest: manifest.data, Filename: manifest.name, FileLines: manifest.fileLines(),
		Namespace: cluster.namespace, EnforceNamespace: s.inOne, PruneSelector: selector, AllowUnsupported: c.Bool("allow-unsupported"),
	}, manifest, cluster, nil
}

// adaptProject adapts a converted project to what the cluster has of it, and enters its namespace.
func (s *session) adaptProject(c *cli.Context, cluster *cluster, m *manifest) (*manifest, error) {
	cluster.namespace = m.project.Project
	m, err := s.chooseNode(c, cluster, m)
	if err != nil {
		return nil, err
	}
	return s.keepDone(c, cluster, m)
}
