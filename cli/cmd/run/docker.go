package run

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdline"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

// dockerRun translates a command line that has the image where docker has it, though each flag is
// one of ours; "" if it is none. Behind docker's flags -it and --rm stands the image, and it may have
// letters that no name has.
func dockerRun(s *cmdutil.Session, c *cli.Context) string {
	if c.String("image") != "" {
		return ""
	}
	if strings.ContainsAny(c.Args().First(), "/:") || attaches(c) && cmdline.FlagsFirst(s.Args) && c.NArg() > 1 {
		return cmdline.FromDocker(s.Args)
	}
	return ""
}
