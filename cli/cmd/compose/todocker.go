package compose

import (
	"os/signal"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project/moveout"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

func toDockerFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "to-docker", Usage: "move the project to the Docker engine of this server, with its data and images"},
		&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "with --to-docker, do not ask for confirmation"},
		&cli.BoolFlag{Name: "dry-run", Usage: "with --to-docker, only print the plan"},
	}
}

// checkToDockerFlags keeps a command that was meant as a move, or as its plan, from deleting anything.
func checkToDockerFlags(c *cli.Context) error {
	for _, flag := range []string{"dry-run", "yes"} {
		if c.Bool(flag) && !c.Bool("to-docker") {
			return clierr.Usage("", "--%s requires --to-docker; nothing was changed", flag)
		}
	}
	for _, flag := range []string{"volumes", "no-wait"} {
		if c.Bool(flag) && c.Bool("to-docker") {
			return clierr.Usage("omit --"+flag, "--%s cannot be combined with --to-docker", flag)
		}
	}
	return nil
}

// moveToDocker moves a project, or all that came from Docker if project is empty.
func moveToDocker(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, project string) error {
	words := []string{"skein"}
	for _, arg := range s.Args {
		words = append(words, textutil.ShellQuote(arg))
	}
	host, err := handover.Connect(c.Context, s, cluster, s.DockerSocket, strings.Join(words, " "))
	if err != nil {
		return err
	}
	defer host.Engine.Close()

	return moveout.Run(c.Context, projectflags.Parse(s, c), cluster, host, moveout.Request{
		Project: project, DryRun: c.Bool("dry-run"), Confirm: func(question string) error { return s.Confirm(c, question) },
		Detach: func() { signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE) },
	})
}
