package cli

import (
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdline"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/text/textwrap"
)

func TestHelpFits80Columns(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	s := &cmdutil.Session{Stdout: &out}
	s.App = newApp(s)
	var check func(path, children []*cli.Command)
	check = func(path, children []*cli.Command) {
		out.Reset()
		if err := cmdline.PrintHelp(s, path); err != nil || out.Len() == 0 {
			t.Errorf("PrintHelp(%s) = %v, want help text and no error", cmdline.CommandName(path), err)
		}
		for line := range strings.SplitSeq(out.String(), "\n") {
			if textwrap.Width(line) > 80 {
				t.Errorf("%s: line is too wide:\n%s", cmdline.CommandName(path), line)
			}
		}
		for _, c := range children {
			check(append(path, c), c.Subcommands)
		}
	}
	check(nil, s.App.Commands)
}
