// Package cli implements the skein command. It translates a command line into calls to an agent's
// API, and the responses into output and exit codes.
//
// This package only assembles the command tree. The commands are in the packages under cmd, and the
// code that they share is under internal.
//
// The CLI is responsible for commands, flags, help, completion, the contexts file, table layout and
// waiting. The server interprets objects: the CLI sends manifests unmodified, and receives table
// rows, documents, descriptions and convergence status.
//
// Data goes to stdout; progress, warnings and hints go to stderr. Each failure prints one "skein:
// …" line, in lower case and without a final period, and one "hint: …" line that suggests the next
// step. Color is never the only way information is conveyed.
package cli

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/skein-dev/skein/cli/cmd/apply"
	"github.com/skein-dev/skein/cli/cmd/auth"
	"github.com/skein-dev/skein/cli/cmd/backup"
	"github.com/skein-dev/skein/cli/cmd/cluster"
	"github.com/skein-dev/skein/cli/cmd/completion"
	"github.com/skein-dev/skein/cli/cmd/compose"
	"github.com/skein-dev/skein/cli/cmd/contexts"
	"github.com/skein-dev/skein/cli/cmd/cp"
	"github.com/skein-dev/skein/cli/cmd/create"
	deletecmd "github.com/skein-dev/skein/cli/cmd/delete"
	"github.com/skein-dev/skein/cli/cmd/describe"
	"github.com/skein-dev/skein/cli/cmd/dns"
	"github.com/skein-dev/skein/cli/cmd/doctor"
	"github.com/skein-dev/skein/cli/cmd/edit"
	"github.com/skein-dev/skein/cli/cmd/exec"
	"github.com/skein-dev/skein/cli/cmd/expose"
	"github.com/skein-dev/skein/cli/cmd/forward"
	"github.com/skein-dev/skein/cli/cmd/get"
	"github.com/skein-dev/skein/cli/cmd/image"
	"github.com/skein-dev/skein/cli/cmd/logs"
	"github.com/skein-dev/skein/cli/cmd/node"
	"github.com/skein-dev/skein/cli/cmd/notify"
	"github.com/skein-dev/skein/cli/cmd/open"
	"github.com/skein-dev/skein/cli/cmd/rebalance"
	"github.com/skein-dev/skein/cli/cmd/rollout"
	"github.com/skein-dev/skein/cli/cmd/router"
	"github.com/skein-dev/skein/cli/cmd/run"
	"github.com/skein-dev/skein/cli/cmd/scale"
	"github.com/skein-dev/skein/cli/cmd/set"
	"github.com/skein-dev/skein/cli/cmd/snapshot"
	"github.com/skein-dev/skein/cli/cmd/token"
	versioncmd "github.com/skein-dev/skein/cli/cmd/version"
	"github.com/skein-dev/skein/cli/cmd/volume"
	"github.com/skein-dev/skein/cli/cmd/wait"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdline"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/internal/text/textwrap"
)

// Console holds the standard streams and the network of a command.
type Console struct {
	In       *os.File
	Out, Err *os.File
	// Dial, if not nil, opens all connections to the cluster's API. No proxy is used then.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// DockerSocket is the default socket of Docker. If it is empty, only DOCKER_HOST leads to an engine.
	DockerSocket string
}

// Run executes the command line args, which excludes the program name, and returns the exit code.
// It returns 130 promptly after ctx is canceled.
func Run(ctx context.Context, args []string, console Console) int {
	out := output.NewWriter(ctx, console.Out)
	s := &cmdutil.Session{
		Stdin:   console.In,
		Stdout:  out,
		Stderr:  output.NewWriter(ctx, console.Err),
		OutFile: console.Out,
		ErrFile: console.Err,
		InTTY:   term.IsTerminal(int(console.In.Fd())),
		OutTTY:  term.IsTerminal(int(console.Out.Fd())),
		ErrTTY:  term.IsTerminal(int(console.Err.Fd())),
		Now:     time.Now,
		Dial:    console.Dial,

		DockerSocket: console.DockerSocket,

		Version: clientVersion(),
	}
	s.RawStdout = s.Stdout
	s.RawStderr = s.Stderr
	s.Redraw = s.Stderr
	if s.OutTTY {
		filter := output.NewFilter(s.RawStdout)
		defer filter.Reset()
		s.Stdout = filter
	}
	if s.ErrTTY {
		filter := output.NewFilter(s.RawStderr)
		defer filter.Reset()
		s.Stderr = textwrap.Writer{W: filter, Columns: s.Columns}
		s.Redraw = textwrap.Writer{W: s.RawStderr, Columns: s.Columns}
	}
	s.Stderr = s.QualifyingWriter(s.Stderr)
	if s.OutTTY || s.ErrTTY {
		output.EnableEscapes(console.Out, console.Err)
	}
	s.NewApp = func() *cli.App { return newApp(s) }
	s.App = newApp(s)
	code := s.Report(ctx, execute(ctx, s, args))
	if err := out.Err(); err != nil && code == 0 {
		return s.Report(ctx, fmt.Errorf("write output: %w", err))
	}
	return code
}

func execute(ctx context.Context, s *cmdutil.Session, args []string) error {
	inv, err := cmdline.Parse(s.App, args)
	s.ClusterArgs = cmdutil.ClusterArgs(inv.Globals)
	if err != nil {
		return err
	}
	if inv.Help {
		return cmdline.PrintHelp(s, inv.Path)
	}
	if len(inv.Path) > 0 && len(inv.Leaf().Subcommands) > 0 {
		return clierr.Usage(inv.Name()+" --help", "%s requires a subcommand: %s", inv.Name(), cmdline.JoinNames(inv.Leaf().Subcommands))
	}
	s.Args = args
	s.Trailing = inv.Trailing
	s.Project = inv.Project
	for _, word := range inv.Globals {
		if namespace, ok := strings.CutPrefix(word, "--namespace="); ok {
			s.Namespaces = append(s.Namespaces, namespace)
		}
	}
	s.NamespaceSet = slices.ContainsFunc(s.Namespaces, func(namespace string) bool { return namespace != "" })
	return s.App.RunContext(ctx, inv.Argv())
}

// newApp builds the command tree. Each run needs a new tree, because urfave/cli stores the parsed
// values in the tree's flag objects.
func newApp(s *cmdutil.Session) *cli.App {
	app := &cli.App{
		Name:                      "skein",
		Usage:                     "run containers on a few servers",
		Flags:                     cmdutil.GlobalFlags(),
		Writer:                    s.Stdout,
		ErrWriter:                 s.Stderr,
		HideHelp:                  true, // cmdline prints the help, with examples first
		HideVersion:               true,
		DisableSliceFlagSeparator: true, // "--env A=1,2" is one variable
		ExitErrHandler:            func(*cli.Context, error) {},
		Commands: []*cli.Command{
			get.NewCommand(s),
			describe.NewCommand(s),
			describe.NewExplainCommand(s),
			describe.NewStatusCommand(s),
			open.NewCommand(s),
			get.NewEventsCommand(s),
			logs.NewCommand(s),
			compose.NewPsCommand(s),
			get.NewRunsCommand(s),
			run.NewCommand(s),
			create.NewCommand(s),
			expose.NewCommand(s),
			apply.NewCommand(s),
			compose.NewConvertCommand(s),
			compose.NewDownCommand(s),
			apply.NewDiffCommand(s),
			deletecmd.NewCommand(s),
			scale.NewCommand(s),
			scale.NewAutoscaleCommand(s),
			set.NewCommand(s),
			rollout.NewRestartCommand(s),
			wait.NewCommand(s),
			rollout.NewCommand(s),
			edit.NewCommand(s),
			edit.NewPatchCommand(s),
			edit.NewLabelCommand(s),
			edit.NewAnnotateCommand(s),
			get.NewTopCommand(s),
			doctor.NewCommand(s),
			exec.NewCommand(s),
			exec.NewAttachCommand(s),
			exec.NewDebugCommand(s),
			cp.NewCommand(s),
			forward.NewCommand(s),
			node.NewCommand(s),
			node.NewDrainCommand(s, "skein"),
			node.NewCordonCommand(s, "skein"),
			node.NewUncordonCommand(s, "skein"),
			node.NewTaintCommand(s),
			rebalance.NewCommand(s),
			router.NewCommand(s),
			token.NewCommand(s),
			auth.NewCommand(s),
			auth.NewAuditCommand(s),
			image.NewCommand(s),
			volume.NewCommand(s),
			backup.NewCommand(s),
			dns.NewCommand(s),
			notify.NewCommand(s),
			snapshot.NewCommand(s),
			cluster.NewCommand(s),
			contexts.NewCommand(s),
			versioncmd.NewCommand(s),
			completion.NewCommand(s),
			completion.NewCompleteCommand(s),
		},
	}
	app.OnUsageError = cmdline.OnUsageError
	cmdutil.WalkCommands(app.Commands, func(c *cli.Command) {
		c.HideHelp = true
		c.HideHelpCommand = true
		c.OnUsageError = cmdline.OnUsageError
	})
	return app
}
