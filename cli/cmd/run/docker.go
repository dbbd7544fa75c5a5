package run

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdline"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

// dockerRun translates a "docker run" command line whose flags all happen to be valid for skein,
// and returns "" for any other. It recognizes one by a first argument that contains "/" or ":",
// which no name can, or by arguments that follow -it or --rm.
func dockerRun(s *cmdutil.Session, c *cli.Context) string {
	if c.String("image") != "" {
		return ""
	}
	if strings.ContainsAny(c.Args().First(), "/:") || attaches(c) && cmdline.FlagsFirst(s.Args) && c.NArg() > 1 {
		return cmdline.FromDocker(s.Args)
	}
	return ""
}
