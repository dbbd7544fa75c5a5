package projectflags

import (
	"os"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/resource"
)

// Flags returns the flags of commands that read Compose files.
func Flags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "project-name", Aliases: []string{"p"}, Usage: "Compose project `NAME`, which is also its namespace"},
		&cli.StringSliceFlag{Name: "profile", Usage: "enable the Compose profile `NAME`; may be repeated"},
		&cli.StringSliceFlag{Name: "env-file", Usage: "read Compose variables from `FILE` instead of .env; may be repeated"},
	}
}

// Dir returns the directory in which the command looks for Compose files. That is the argument of
// -f if it is a single directory, or the working directory without -f. Dir returns "" if -f names
// files.
func Dir(c *cli.Context) string {
	files := c.StringSlice("filename")
	if len(files) == 0 {
		return "."
	}
	if info, err := os.Stat(files[0]); len(files) == 1 && err == nil && info.IsDir() {
		return files[0]
	}
	return ""
}

// NodeFlag returns the --node flag of commands that apply Compose files.
func NodeFlag() cli.Flag {
	return &cli.StringFlag{Name: "node", Usage: "`NAME` of the node that has the Compose file's bind-mounted directories, such as " +
		"/srv/media; services that mount them stay on that node"}
}

func BuildFlag() cli.Flag {
	return &cli.BoolFlag{Name: "build", Usage: "build the images of a Compose file, push them to the cluster and update the changed services"}
}

func BuilderFlag() cli.Flag {
	return &cli.StringFlag{Name: "builder", EnvVars: []string{"SKEIN_BUILDER"}, Usage: "`PROGRAM` for --build: docker, podman, buildah or a path to one (default: the first one installed)"}
}

// PullFlag returns the --pull flag of commands that inspect the images of a Compose file.
func PullFlag() cli.Flag {
	return &cli.BoolFlag{Name: "pull", Usage: "resolve the image tags of a Compose file again and update the changed services"}
}

// TrialFlag returns the --trial flag of commands that plan a release.
func TrialFlag() cli.Flag {
	return &cli.BoolFlag{Name: "trial", Usage: "hold a Compose project's requests while the new version is checked, and undo it with its data if it fails"}
}

// NoSnapshotFlag returns the --allow-no-snapshot flag of commands that submit a release.
func NoSnapshotFlag() cli.Flag {
	return &cli.BoolFlag{Name: "allow-no-snapshot", Usage: "change a Compose project's images or migrate it even if the snapshot of its data fails"}
}

// EnvFromClusterFlag returns the --env-from-cluster flag of commands that create a project's Pods.
func EnvFromClusterFlag() cli.Flag {
	return &cli.BoolFlag{Name: "env-from-cluster", Usage: "take the Compose variables and env_files that are missing here from the project's last apply"}
}

var previewFlags = []string{"data-from", "ttl", "allow-egress"}

// WithPreviewFlags returns flags followed by those that run a project as a preview of another one.
func WithPreviewFlags(flags []cli.Flag) []cli.Flag {
	return append(flags,
		&cli.StringFlag{Name: "data-from", Usage: "run the Compose file as an isolated preview, with copies of the volumes of `PROJECT` and your local variables"},
		&cli.StringFlag{Name: "ttl", Usage: "permanently delete the preview and its data after `DURATION`, such as 3d, counted from now"},
		&cli.BoolFlag{Name: "allow-egress", Usage: "let the preview connect to everything except its source project"},
	)
}

// CheckPreviewFlags rejects the flags for previews unless m is a Compose project.
func CheckPreviewFlags(c *cli.Context, m *manifest.Manifest) error {
	if i := slices.IndexFunc(previewFlags, c.IsSet); i >= 0 && m.Project == nil {
		return clierr.Usage("", "--%s requires a Compose file", previewFlags[i])
	}

	return nil
}

// CheckScale validates the values of --scale after the converter has applied them.
func CheckScale(m *manifest.Manifest, values []string) error {
	if len(values) > 0 && m.Project == nil {
		return clierr.Usage("set spec.replicas in the manifest", "--scale requires a Compose file")
	}
	for _, text := range values {
		parsed := resource.ParseReplicaCounts([]string{text})
		if len(parsed) == 0 || parsed[0].Replicas < 0 {
			return clierr.Usage("", "--scale %q: expected SERVICE=N", text)
		}
		name := compose.Namespace(parsed[0].Name) // service names are normalized like project names
		if !slices.ContainsFunc(m.Documents, func(d compose.Document) bool { return d.Object == "deployment/"+name }) {
			return clierr.Usage("", "--scale %s: no scalable service has that name", text)
		}
	}
	return nil
}
