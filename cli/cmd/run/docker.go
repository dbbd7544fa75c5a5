package run

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdline"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

// dockerRun recognizes a "docker run" command line that happens to use only flags that skein also
// has, and returns the equivalent skein command. Otherwise it returns "". A command line is
// recognized if its first argument contains "/" or ":", which are invalid in a name, or if several
// arguments follow -it or --rm.
func dockerRun(s *cmdutil.Session, c *cli.Context) string {
	if c.String("image") != "" {
		return ""
	}
	if strings.ContainsAny(c.Args().First(), "/:") || attaches(c) && cmdline.FlagsFirst(s.Args) && c.NArg() > 1 {
		return cmdline.FromDocker(s.Args)
	}
	return ""
}
