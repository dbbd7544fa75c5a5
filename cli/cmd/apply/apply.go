// Package apply implements the apply and diff commands.
package apply

import (
	"errors"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/project/inplaceguard"
	"github.com/skein-dev/skein/cli/internal/project/movein"
	"github.com/skein-dev/skein/cli/internal/project/placement"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "apply",
		Category:  cmdutil.GroupManage,
		Usage:     "create or update objects from manifests and wait until ready",
		ArgsUsage: "-f FILE|DIR|URL|-",
		UsageText: `# Apply every document in a file
skein apply -f web.yaml

# Download a manifest on this computer and apply it
skein apply -f https://example.com/web.yaml

# Apply a directory (*.yaml, *.yml, *.json) and a file
skein apply -f manifests/ -f db.yaml

# Read from standard input
cat web.yaml | skein apply -f -

# Apply a Compose file ("skein convert" shows the resulting objects)
skein apply -f compose.yaml

# Use host directories, such as /srv/media, on node nas
skein apply -f compose.yaml --node nas

# On a node: move the projects that Docker runs there, with their data
skein apply --from-docker

# On a node: leave ./data and the other bind mounts where they are
skein apply -f compose.yaml --in-place

# Also update services whose tag points to a new image
skein apply -f compose.yaml --pull

# Check the new version first, and return to the old code and data if it fails
skein apply -f compose.yaml --trial

# Build the images first
skein apply -f compose.yaml --build

# Deploy from CI, with the values of .env that the cluster already has
skein apply -f compose.yaml --env-from-cluster

# Preview a change on the data of project shop, for three days
skein apply -f compose.yaml -p pr-12 --data-from shop --ttl 3d

# Validate only ("skein diff" shows what would change)
skein apply -f web.yaml --dry-run

# Also delete objects that are no longer in the manifests
skein apply -f manifests/ --prune -l app=shop`,
		Description: "Kubernetes manifests are stored in one transaction, after their CustomResourceDefinitions. " +
			"A Compose file is released service by service, so a failure can leave some services " +
			"updated. If a field is unsupported, apply reports its line and changes nothing. Without -f, " +
			"apply and diff use the Compose file of the current directory.\n\n" +
			"You can edit and apply the output of \"skein get -o yaml\". The command also waits for " +
			"Deployments that use a changed ConfigMap or Secret. On three or more nodes, it ends with a " +
			"warning if an object would not survive the loss of a node.",
		Flags: append(append(append(append(cmdutil.ManifestFlags(), projectflags.WithPreviewFlags(projectflags.Flags())...), projectflags.NodeFlag(), inPlaceFlag(), projectflags.PullFlag(), projectflags.TrialFlag(), projectflags.NoSnapshotFlag(), projectflags.BuildFlag(), projectflags.BuilderFlag(),
			&cli.StringSliceFlag{Name: "scale", Usage: "set the replica count for a Compose service, as `SERVICE=N`; may be repeated"},
			&cli.BoolFlag{Name: "dry-run", Usage: "validate and fill in defaults without changing anything"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: name, yaml or json; with --dry-run, print the resulting objects"},
			&cli.BoolFlag{Name: "force", Usage: "overwrite values that were set with other commands, and isolate a Compose project although that cuts off its clients"},
			&cli.BoolFlag{Name: "allow", Usage: "allow the host access that the Pods request in their namespaces (hostPath, privileged, capabilities)"},
			unsupportedFlag(),
			projectflags.EnvFromClusterFlag(),
			&cli.BoolFlag{Name: "create-only", Usage: `fail if an object already exists; same as "skein create -f FILE"`},
			&cli.BoolFlag{Name: "if-unchanged", Usage: "fail if an object's resourceVersion or uid differs from the manifest"},
		), pruneFlags()...), append(fromDockerFlags(), cmdutil.WaitFlags()...)...),
		Action: s.Action(runApply),
	}
}

func inPlaceFlag() cli.Flag {
	return &cli.BoolFlag{
		Name: "in-place", DefaultText: "true for a new project on a server",
		Usage: "leave the bind mounts of a Compose project on the node, instead of copying them; later applies keep this",
	}
}

// unsupportedFlag returns --allow-unsupported, for commands that read manifests written for other
// clusters.
func unsupportedFlag() cli.Flag {
	return &cli.BoolFlag{Name: "allow-unsupported", Usage: "warn about unsupported features and skip them, unless other settings depend on them"}
}

func runApply(s *cmdutil.Session, c *cli.Context) error {
	if c.Bool("from-docker") {
		return runFromDocker(s, c)
	}
	if err := movein.RefuseSecondCopy(c.Context, projectflags.Parse(s, c)); err != nil {
		return err
	}

	request, m, cluster, err := applyRequest(s, c, c.Bool("dry-run"))
	if err != nil {
		return err
	}
	request.DryRun = c.Bool("dry-run")
	request.Force = c.Bool("force")
	request.IfUnchanged = c.Bool("if-unchanged")
	request.Allow = c.Bool("allow")
	if err := projectflags.CheckScale(m, c.StringSlice("scale")); err != nil {
		return err
	}

	if err := projectflags.CheckPreviewFlags(c, m); err != nil {
		return err
	}
	request.CreateOnly = c.Bool("create-only")
	if request.GetCreateOnly() && (m.Project != nil || request.GetPruneSelector() != "") {
		return clierr.Usage("skein apply -f FILE", "create-only mode cannot be used with a Compose file or --prune")
	}
	if format := c.String("output"); format != "" {
		if output.Formats[format] == skeinv1.Format_FORMAT_UNSPECIFIED || format == "wide" {
			return clierr.Usage("", "unsupported output format %q: use yaml, json or name", format)
		}
		if request.GetDryRun() {
			request.Format = output.Formats[format]
		}
	}
	if m.Project != nil {
		err = applyProject(s, c, cluster, m, request)
	} else {
		err = manifest.Apply(s, c, cluster, m, request)
	}
	var connectErr *connect.Error
	if request.GetIfUnchanged() && errors.As(err, &connectErr) && connectErr.Code() == connect.CodeAborted {
		f := *clierr.From(err)
		f.Hint = `run "skein get -o yaml" to get the current version and edit that, or omit --if-unchanged`
		return &f
	}
	return err
}

func applyProject(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) error {
	guard, err := inplaceguard.Check(c.Context, s, cluster, m.Project)
	if err != nil {
		return err
	}
	unasked := !c.Bool("in-place") && placement.OnServer(s)
	if unasked && !inplaceguard.HasDocker(s) {
		guard = inplaceguard.Guard{} // its warning would accompany every new project
	}
	if !request.GetDryRun() {
		defer inplaceguard.Store(c.Context, s, cluster, guard)
	}
	return project.Apply(c.Context, projectflags.Parse(s, c), cluster, m, request)
}
