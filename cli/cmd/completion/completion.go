// Package completion implements shell completion.
package completion

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/completion"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "completion",
		Category:  cmdutil.GroupCluster,
		Usage:     "print a completion script for verbs and the names of objects",
		ArgsUsage: "bash|zsh|fish",
		UsageText: `source <(skein completion bash)       in ~/.bashrc
source <(skein completion zsh)        in ~/.zshrc, after compinit
skein completion fish | source        in ~/.config/fish/config.fish`,
		Action: s.Action(runCompletion),
	}
}

func runCompletion(s *cmdutil.Session, c *cli.Context) error {
	if c.NArg() != 1 {
		return clierr.MissingArg(c, "a shell")
	}
	script, err := completion.Scripts.ReadFile("skein." + c.Args().First())
	if err != nil {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "there is no completion for %q", c.Args().First())
	}
	_, err = s.Stdout.Write(script)
	return err
}

// NewCompleteCommand is what the scripts call with the words up to the cursor. It
// prints a candidate per line, a tab before what it is about, and never fails:
// a shell has no use for an error.
func NewCompleteCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:   "__complete",
		Hidden: true,
		Action: func(c *cli.Context) error {
			for _, candidate := range complete(c.Context, s, c.Args().Slice()) {
				fmt.Fprintln(s.Stdout, candidate)
			}
			return nil
		},
	}
}
