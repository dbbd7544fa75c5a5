package compose

import (
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/adapt"
	"github.com/skein-dev/skein/cli/internal/project/images"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

func NewConvertCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "convert",
		Category:  cmdutil.GroupManage,
		Usage:     "convert a Compose file to a Kubernetes manifest",
		ArgsUsage: "[-f FILE]",
		UsageText: `skein convert                             this directory's Compose file
skein convert -f compose.yaml
skein convert -f compose.yaml > app.yaml  switch to Kubernetes manifests
skein convert -f compose.yaml -f compose.prod.yaml -p shop
curl … | skein convert -f - -p shop`,
		Description: "This command works without a cluster, so it cannot inspect images. \"skein apply -f " +
			"compose.yaml\" applies the same objects, and adds the digests, VOLUMEs and HEALTHCHECKs of " +
			"the images. See docs/deploy/compose.md in the manual.",
		Flags: append(append(cmdutil.ManifestFlags(), projectflags.Flags()...), projectflags.NodeFlag()),
		Action: func(c *cli.Context) error {
			if err := target.DefaultToComposeFile(c); err != nil {
				return err
			}
			m, err := target.ReadManifestsWith(s, c, nil)
			switch {
			case err != nil:
				return err
			case m == nil:
				return clierr.MissingArg(c, "a Compose file")
			case m.Project == nil:
				var invalid compose.Refusals
				if len(m.Parts) == 0 && errors.As(compose.CheckSyntax(m.Name, m.Data), &invalid) {
					return manifest.ValidationError(invalid)
				}
				return clierr.Usage(`pass it directly to "skein apply"`, "%s is not a Compose file", m.Name)
			}
			if node := c.String("node"); node != "" {
				if m, err = adapt.OnNode(m, node); err != nil {
					return err
				}
			}
			for _, external := range m.Project.External {
				fmt.Fprintf(s.Stderr, "warning: %s: %s: skein -n %s %s\n", textutil.Sanitize(external.At), textutil.Sanitize(strings.Replace(external.Text, "but does not exist", "and must already exist", 1)),
					m.Project.Project, textutil.Sanitize(strings.TrimPrefix(external.Hint, "skein ")))
			}
			images.WarnUnbuilt(projectflags.Parse(s, c), m.Project)
			if names := m.Project.Secrets(); len(names) > 0 {
				fmt.Fprintf(s.Stderr, "warning: this output includes Secrets, which are encoded but not encrypted, so anyone who "+
					"has the output can read them: %s\n", textutil.Sanitize(strings.Join(names, ", ")))
			}
			fmt.Fprintln(s.Stderr, `note: images are not inspected, so the output lacks their digests, VOLUMEs and HEALTHCHECKs; "skein apply -f FILE --dry-run -o yaml" includes them`)
			_, err = s.Stdout.Write(m.Data)
			return err
		},
	}
}
