// Package completion implements shell completion.
package completion

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/completion"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "completion",
		Category:  cmdutil.GroupCluster,
		Usage:     "print a shell completion script",
		ArgsUsage: "bash|zsh|fish",
		UsageText: `source <(skein completion bash)  in ~/.bashrc
source <(skein completion zsh)   in ~/.zshrc, after compinit
skein completion fish | source   in ~/.config/fish/config.fish`,
		Action: s.Action(runCompletion),
	}
}

func runCompletion(s *cmdutil.Session, c *cli.Context) error {
	if c.NArg() != 1 {
		return clierr.MissingArg(c, "a shell")
	}
	script, err := completion.Scripts.ReadFile("skein." + c.Args().First())
	if err != nil {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "unsupported shell %q", c.Args().First())
	}
	_, err = s.Stdout.Write(script)
	return err
}

// NewCompleteCommand returns the hidden command that the shell scripts call with the words up to
// the cursor. It prints one candidate per line, optionally followed by a tab and a description. It
// never fails, because the shell cannot use an error.
func NewCompleteCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:   "__complete",
		Hidden: true,
		Action: func(c *cli.Context) error {
			for _, candidate := range complete(c.Context, s, c.Args().Slice()) {
				fmt.Fprintln(s.Stdout, textutil.Sanitize(candidate))
			}
			return nil
		},
	}
}
