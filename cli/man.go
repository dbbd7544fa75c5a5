//go:build !urfave_cli_no_docs

package cli

import (
	"io"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

// Man returns the skein man page, generated from the help of each command.
func Man() (string, error) {
	app := newApp(&cmdutil.Session{Stdout: io.Discard, Stderr: io.Discard})
	app.Version = clientVersion()
	cmdutil.WalkCommands(app.Commands, func(c *cli.Command) {
		c.Category = "" // the man page lists commands by name
	})
	return app.ToManWithSection(1)
}
