// Command skeind is the skein agent, which runs on every node.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/lab"
	mirrorprocess "github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/relay"
	"github.com/skein-dev/skein/runtime/router/process"
	"github.com/skein-dev/skein/runtime/runc/transfer"
	"github.com/skein-dev/skein/runtime/shim"
)

// init keeps the main goroutine of "skeind run" on the main thread. On reload, the shim execs this
// program, which then execs the new shim. An exec terminates all threads except the calling one,
// and the agent receives its parent-death signal when the thread that started it exits. The exec
// must therefore be called from the main thread.
func init() {
	if len(os.Args) > 1 && os.Args[1] == runName {
		runtime.LockOSThread()
	}
}

const (
	runName   = "run"
	agentName = "agent"
)

func main() {
	// This program also runs as a child process that routes requests, relays ports, mirrors volumes,
	// unpacks layers or copies files. Those modes skip flag parsing to start faster.
	if len(os.Args) > 1 && os.Args[1] == process.Command {
		os.Exit(process.Main(os.Args[2:]))
	}
	if len(os.Args) > 1 && os.Args[1] == relay.Command {
		os.Exit(relay.Main(os.Args[2:]))
	}
	if len(os.Args) > 1 && os.Args[1] == mirrorprocess.Command {
		os.Exit(mirrorprocess.Main(buildVersion(), os.Args[2:]))
	}
	if len(os.Args) > 1 && os.Args[1] == mirrorprocess.WriteBackCommand {
		os.Exit(mirrorprocess.WriteBackMain(os.Args[2:]))
	}
	if len(os.Args) > 1 && os.Args[1] == unpackName {
		os.Exit(image.UnpackMain(os.Args[2:]))
	}
	if len(os.Args) > 1 && os.Args[1] == copyName {
		os.Exit(transfer.Main(os.Args[2:]))
	}
	cli.FlagStringer = plainDefaults(cli.FlagStringer)
	cli.HelpPrinter = printHelp
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGINT, unix.SIGTERM)
	err := app().RunContext(ctx, os.Args)
	stop()
	os.Exit(shimExitCode(exit(err)))
}

// Commands for the child processes that unpack a layer and that copy files to and from containers.
const (
	unpackName = "unpack-layer"
	copyName   = "copy-files"
)

// shimExitCode translates the exit code of a usage error in the agent into the code that tells the
// shim not to restart the agent. The shim cannot treat exit code 2 that way, because Go also exits
// with 2 after a panic, and a panic requires a restart.
func shimExitCode(code int) int {
	if code == 2 && len(os.Args) > 1 && os.Args[1] == agentName {
		return shim.ExitUsage
	}
	return code
}

// exit prints err and its hint, if any, and returns the exit code.
func exit(err error) int {
	if err == nil {
		return 0
	}
	code := 1
	var usage *agent.UsageError
	var removed *agent.RemovedError
	var coded cli.ExitCoder
	switch {
	case errors.As(err, &usage):
		code = 2
	case errors.As(err, &removed):
		code = shim.ExitRemoved
	case errors.As(err, &coded):
		code = coded.ExitCode()
	}
	stderr := messageWriter(os.Stderr)
	if text := err.Error(); text != "" {
		fmt.Fprintln(stderr, "skeind: "+strings.TrimSpace(text))
	}
	var hinted interface{ Hint() string }
	switch {
	case usage != nil && usage.Hint != "":
		fmt.Fprintln(stderr, "hint: "+usage.Hint)
	case errors.As(err, &hinted) && hinted.Hint() != "":
		fmt.Fprintln(stderr, "hint: "+hinted.Hint())
	}
	return code
}

// plainDefaults omits zero defaults from a flag's help.
func plainDefaults(text func(cli.Flag) string) func(cli.Flag) string {
	empty := strings.NewReplacer(" (default: false)", "", " (default: 0)", "", " (default: 0s)", "")
	return func(f cli.Flag) string { return empty.Replace(text(f)) }
}

// withoutHelpCommand hides the "help" subcommands, which duplicate --help.
func withoutHelpCommand(commands []*cli.Command) []*cli.Command {
	for _, c := range commands {
		c.HideHelpCommand = true
		withoutHelpCommand(c.Subcommands)
	}
	return commands
}

func app() *cli.App {
	return &cli.App{
		Name:    "skeind",
		Usage:   "the skein node agent",
		Version: buildVersion(),
		UsageText: `# Create a cluster.
skeind run --init
# Join a cluster.
skeind run --join 192.0.2.10:7373 --token skein1-…
# Install the systemd service.
skeind unit > /etc/systemd/system/skein.service
# Start a three-node test cluster on this host.
skeind lab up`,
		HideHelpCommand: true,
		ExitErrHandler:  func(*cli.Context, error) {}, // exit prints errors
		Commands:        withoutHelpCommand([]*cli.Command{runCommand(), reloadCommand(), handoverCommand(), superviseCommand(), unitCommand(), agentCommand(), inspectCommand(), probeCommand(), lab.Command(), recoverCommand(), cleanupCommand(), versionCommand(), manCommand()}),
		Action: func(c *cli.Context) error {
			if c.Args().Present() {
				return &agent.UsageError{Text: fmt.Sprintf("unknown command %q", c.Args().First()), Hint: `list the commands with "skeind --help"`}
			}
			return cli.ShowAppHelp(c)
		},
		OnUsageError: func(_ *cli.Context, err error, _ bool) error { return &agent.UsageError{Text: err.Error()} },
	}
}
