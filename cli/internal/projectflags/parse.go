// Package projectflags defines the flags of the commands that work on Compose projects, and parses
// them into the options that package project and its subpackages take.
package projectflags

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/project/options"
)

// Parse reads the flags of a command. Values are validated where they are used, because other commands
// give some of these names another meaning.
func Parse(s *cmdutil.Session, c *cli.Context) *options.Options {
	opt := &options.Options{
		Session: s,
		Connect: func() (*client.Cluster, error) { return s.Connect(c) },
		Compose: manifest.ComposeOptions(c, Dir(c)),
		Offline: c.Command.Name == "convert",
		Results: manifest.ParseApplyOptions(c),

		AllWarnings: c.Bool("dry-run") || c.Command.Name == "diff" || c.Command.Name == "convert",

		ProjectName:      c.String("project-name"),
		Namespace:        c.String("namespace"),
		Files:            c.StringSlice("filename"),
		FilesSet:         c.IsSet("filename"),
		Scale:            c.StringSlice("scale"),
		Node:             c.String("node"),
		Builder:          c.String("builder"),
		TimeoutSet:       c.IsSet("timeout"),
		InPlace:          c.Bool("in-place"),
		CopyFiles:        c.IsSet("in-place") && !c.Bool("in-place"),
		MayCreate:        c.Value("in-place") != nil,
		Prune:            c.Bool("prune"),
		Trial:            c.Bool("trial"),
		AllowNoSnapshot:  c.Bool("allow-no-snapshot"),
		Pull:             c.Bool("pull"),
		Build:            c.Bool("build"),
		EnvFromCluster:   c.Bool("env-from-cluster"),
		Allow:            c.Bool("allow"),
		AllowUnsupported: c.Bool("allow-unsupported"),
		NoDeps:           c.Bool("no-deps"),
		Remove:           c.Bool("rm"),
		GraceSeconds:     -1,

		Preview: options.Preview{
			Source:         c.String("data-from"),
			SourceSet:      c.IsSet("data-from"),
			TTL:            c.String("ttl"),
			TTLSet:         c.IsSet("ttl"),
			AllowEgress:    c.Bool("allow-egress"),
			AllowEgressSet: c.IsSet("allow-egress"),
		},
	}
	canAsk := s.InTTY && s.ErrTTY && !c.Bool("dry-run")
	if c.Command.Name == "apply" && (canAsk || c.Bool("yes")) {
		opt.Ask = func(question string) (bool, error) { return s.Ask(c, question) }
	}
	if !c.Bool("yes") {
		opt.AskUser = opt.Ask
	}
	if c.IsSet("grace-period") {
		opt.GraceSeconds = c.Int64("grace-period")
	}
	return opt
}

// ProjectName returns the project that the command line or the working directory selects, or "".
func ProjectName(s *cmdutil.Session, c *cli.Context) (string, error) {
	return convert.ProjectName(c.Context, Parse(s, c))
}

// LocalServices returns the services of the Compose file in the working directory.
func LocalServices(s *cmdutil.Session, c *cli.Context) []string {
	return convert.LocalServices(Parse(s, c))
}
