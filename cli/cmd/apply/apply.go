// Package apply implements the apply and diff commands.
package apply

import (
	"errors"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "apply",
		Category:  cmdutil.GroupChange,
		Usage:     "create or update objects from manifests, and wait until they have converged",
		ArgsUsage: "-f FILE|DIR|URL|-",
		UsageText: `skein apply -f web.yaml               one file, any number of documents
skein apply -f https://example.com/web.yaml      this machine fetches it
skein apply -f manifests/ -f db.yaml  a folder (*.yaml, *.yml, *.json) and a file, all or nothing
cat web.yaml | skein apply -f -       what comes on standard input
skein apply -f compose.yaml           a Compose file; "skein convert" shows what it becomes
skein apply -f compose.yaml --node nas           whose folders, like /srv/media, are on the node nas
skein apply -f compose.yaml --pull    and update the services whose tag has moved
skein apply -f compose.yaml --build   and build its images first
skein apply -f web.yaml --dry-run     check it, change nothing; "skein diff" shows what would change
skein apply -f manifests/ --prune -l app=shop    and delete what they no longer name`,
		Description: "Manifests are Kubernetes YAML or JSON. An unsupported field is refused with its path and line, and nothing is changed. The same applies to a value that somebody has set by another verb, such as \"skein scale\", and that the manifest would overwrite, unless --force is given. The output of \"skein get -o yaml\" can be edited and applied; its resourceVersion is checked only with --if-unchanged. The command also waits for Deployments that read a changed ConfigMap or Secret.",
		Flags: append(append(append(append(cmdutil.ManifestFlags(), project.Flags()...), project.NodeFlag(), project.PullFlag(), project.BuildFlag(), project.BuilderFlag(),
			&cli.StringSliceFlag{Name: "scale", Usage: "of a Compose file: `SERVICE=N` replicas, whatever the file says; may be repeated"},
			&cli.BoolFlag{Name: "dry-run", Usage: "check all and fill in defaults, change nothing"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "print the objects alone, with --dry-run as they would be: `FORMAT` name, yaml or json"},
			&cli.BoolFlag{Name: "force", Usage: "overwrite what others have set since by other verbs"},
			&cli.BoolFlag{Name: "allow", Usage: "have the namespaces allow what the Pods ask of their machines: hostPath, privileged, capabilities"},
			unsupportedFlag(),
			&cli.BoolFlag{Name: "create-only", Usage: "refuse objects that exist; \"skein create -f FILE\" is the same"},
			&cli.BoolFlag{Name: "if-unchanged", Usage: "refuse objects that are not of the resourceVersion and uid that the manifest names"},
		), pruneFlags()...), cmdutil.WaitFlags()...),
		Action: s.Action(runApply),
	}
}

// unsupportedFlag is of verbs that read manifests written for other clusters.
func unsupportedFlag() cli.Flag {
	return &cli.BoolFlag{Name: "allow-unsupported", Usage: "leave out what is not supported, with a warning, where nothing else depends on it"}
}

func runApply(s *cmdutil.Session, c *cli.Context) error {
	request, m, cluster, err := applyRequest(s, c, c.Bool("dry-run"))
	if err != nil {
		return err
	}
	request.DryRun, request.Force, request.IfUnchanged = c.Bool("dry-run"), c.Bool("force"), c.Bool("if-unchanged")
	request.Allow = c.Bool("allow")
	if err := project.CheckScale(m, c.StringSlice("scale")); err != nil {
		return err
	}
	if request.CreateOnly = c.Bool("create-only"); request.GetCreateOnly() && (m.Project != nil || request.GetPruneSelector() != "") {
		return clierr.Usage("skein apply -f FILE", "a Compose file, and manifests with --prune, are applied and not only created")
	}
	if format := c.String("output"); format != "" {
		if output.Formats[format] == skeinv1.Format_FORMAT_UNSPECIFIED || format == "wide" {
			return clierr.Usage("", "there is no output format %q here: want yaml, json or name", format)
		}
		if request.GetDryRun() {
			request.Format = output.Formats[format]
		}
	}
	if m.Project != nil {
		err = project.Apply(s, c, cluster, m, request)
	} else {
		err = manifest.Apply(s, c, cluster, m, request)
	}
	var answer *connect.Error
	if request.GetIfUnchanged() && errors.As(err, &answer) && answer.Code() == connect.CodeAborted {
		f := *clierr.From(err)
		f.Hint = "print it anew with \"skein get -o yaml\" and change that, or leave --if-unchanged out"
		return &f
	}
	return err
}
