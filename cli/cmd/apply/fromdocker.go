package apply

import (
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdline"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/movein"
	"github.com/skein-dev/skein/cli/internal/projectflags"
)

func fromDockerFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "from-docker", Usage: "move the Compose projects that Docker runs on this server, with their data; -f or -p selects some"},
		&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask before a move from Docker, or before an existing Compose project's ports open over IPv6"},
	}
}

// moveFlags lists the flags of apply that a move honors or implies. The others would change what runs.
var moveFlags = []string{
	"from-docker", "yes", "dry-run", "filename", "project-name", "profile", "env-file", "timeout", "allow", "allow-unsupported", "in-place",
}

func runFromDocker(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.Usage("select a project with -p NAME or -f FILE", "unexpected argument %q", c.Args().First())
	}
	if s.NamespaceSet && c.String("project-name") == "" {
		return clierr.Usage("select a project with -p NAME; it keeps its name", "-n cannot be used with --from-docker")
	}
	if repeatsProjectName(s) {
		return clierr.Usage("to select several projects, repeat -f with their directories", "-p can be used only once")
	}
	for _, flag := range c.Command.Flags {
		name := flag.Names()[0]
		isGlobal := slices.ContainsFunc(cmdutil.GlobalFlags(), func(global cli.Flag) bool { return global.Names()[0] == name })
		if c.IsSet(name) && !isGlobal && name != "builder" && !slices.Contains(moveFlags, name) { // a variable can set the builder
			return clierr.Usage("move the project as it is, and then apply it with that flag", "--%s cannot be used with --from-docker", name)
		}
	}
	if _, err := cmdutil.ParseDuration("--timeout", c.String("timeout")); err != nil {
		return err
	}

	confirm := func(question string) error {
		if err := s.Confirm(c, question); err != nil {
			return err
		}
		// The user's connection may pass through a container that is about to stop.
		signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)
		return nil
	}
	return movein.Run(c.Context, movein.Options{
		Options: projectflags.Parse(s, c), DryRun: c.Bool("dry-run"), Confirm: confirm,
	})
}

// repeatsProjectName parses the command line again, because the flag keeps only its last value. Ignoring
// the others could move a project away from its proxy.
func repeatsProjectName(s *cmdutil.Session) bool {
	invocation, _ := cmdline.Parse(s.App, s.Args) // it has succeeded before
	names := slices.DeleteFunc(invocation.Argv(), func(word string) bool { return !strings.HasPrefix(word, "--project-name=") })
	return len(names) > 1
}
