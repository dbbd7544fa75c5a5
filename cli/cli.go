// Package cli is the skein command: it turns what a person types into calls to
// any agent's API, and the answers into text and exit codes.
//
// It owns words (verbs, flags, help, completion), the file of contexts, tables
// as drawn on this terminal, and the waiting. It leaves to the server what an
// object means: manifests are sent as they are, and rows of tables, documents,
// descriptions and the judgement of whether something has converged come back.
//
// House rules: data goes to stdout; progress, warnings and hints to stderr. One
// "skein: …" line per failure, lower case, without a full stop, and one "hint: …"
// line with what to run next. Nothing is said by colour alone.
package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Console is where a command reads and writes.
type Console struct {
	In       *os.File
	Out, Err *os.File
}

// session is one invocation of skein.
type session struct {
	stdin    *os.File
	stdout   io.Writer
	stderr   io.Writer
	outFile  *os.File // behind stdout, asked for its size
	errFile  *os.File // behind stderr
	inTTY    bool
	outTTY   bool
	errTTY   bool
	now      func() time.Time
	app      *cli.App
	typed    []string               // the command line
	trailing []string               // what followed "--", for verbs that run a program
	cluster  *cluster               // that the command line is about, nil before it is known
	chosen   string                 // " --context NAME", if flags say which cluster is meant
	usual    string                 // the namespace that a command line without flags is about
	changed  []*skeinv1.ObjectRef   // by this command, to be printed as -o says
	previews []*skeinv1.GetResponse // likewise, what --dry-run did not change
	left     int                    // files that "cp" has left out
	lab      string                 // what to look at if the cluster, which is a lab, does not answer
	project  string                 // that -p names, of verbs that take no Compose files
	inOne    bool                   // the command line names the namespace; a context or the environment may, too

	namespaces []string // the value of each -n on the command line
}

// Run does what args (without the program's name) ask for, and returns the exit
// code. It returns 130 soon after ctx has ended.
func Run(ctx context.Context, args []string, console Console) int {
	out := &outlet{ctx: ctx, w: console.Out}
	s := &session{
		stdin:   console.In,
		stdout:  out,
		stderr:  &outlet{ctx: ctx, w: console.Err},
		outFile: console.Out,
		errFile: console.Err,
		inTTY:   term.IsTerminal(int(console.In.Fd())),
		outTTY:  term.IsTerminal(int(console.Out.Fd())),
		errTTY:  term.IsTerminal(int(console.Err.Fd())),
		now:     time.Now,
	}
	if s.outTTY || s.errTTY {
		enableEscapes(console.Out, console.Err)
	}
	s.app = newApp(s)
	code := s.report(ctx, s.run(ctx, args))
	if err := out.failure(); err != nil && code == 0 {
		return s.report(ctx, fmt.Errorf("print: %w", err))
	}
	return code
}

func (s *session) run(ctx context.Context, args []string) error {
	inv, err := parse(s.app, args)
	s.chosen = sameCluster(inv.globals)
	if err != nil {
		return err
	}
	if inv.help {
		return s.printHelp(inv.path)
	}
	if len(inv.path) > 0 && len(inv.leaf().Subcommands) > 0 {
		return usageError(inv.name()+" --help", "%s needs a verb: %s", inv.name(), verbs(inv.leaf().Subcommands))
	}
	s.typed, s.trailing, s.project = args, inv.trailing, inv.project
	for _, word := range inv.globals {
		if namespace, ok := strings.CutPrefix(word, "--namespace="); ok {
			s.namespaces = append(s.namespaces, namespace)
		}
	}
	s.inOne = slices.ContainsFunc(s.namespaces, func(namespace string) bool { return namespace != "" })
	return s.app.RunContext(ctx, inv.argv())
}

// newApp builds the tree of verbs. It is built anew for every run, because
// flags of urfave/cli keep what was parsed into them.
func newApp(s *session) *cli.App {
	app := &cli.App{
		Name:                      "skein",
		Usage:                     "run containers on a handful of machines",
		Flags:                     globalFlags(),
		Writer:                    s.stdout,
		ErrWriter:                 s.stderr,
		HideHelp:                  true, // help is ours: examples come first
		HideVersion:               true,
		DisableSliceFlagSeparator: true, // "--env A=1,2" is one variable
		ExitErrHandler:            func(*cli.Context, error) {},
		Commands: []*cli.Command{
			s.getCommand(),
			s.describeCommand(),
			s.explainCommand(),
			s.statusCommand(),
			s.eventsCommand(),
			s.logsCommand(),
			s.psCommand(),
			s.runsCommand(),
			s.runCommand(),
			s.createCommand(),
			s.exposeCommand(),
			s.applyCommand(),
			s.convertCommand(),
			s.downCommand(),
			s.diffCommand(),
			s.deleteCommand(),
			s.scaleCommand(),
			s.autoscaleCommand(),
			s.setCommand(),
			s.restartCommand(),
			s.waitCommand(),
			s.rolloutCommand(),
			s.editCommand(), s.patchCommand(),
			s.labelCommand(), s.annotateCommand(),
			s.topCommand(),
			s.doctorCommand(),
			s.execCommand(), s.attachCommand(), s.copyCommand(), s.forwardCommand(),
			s.nodeCommand(), s.drainCommand("skein"), s.cordonCommand("skein"), s.uncordonCommand("skein"), s.taintCommand(), s.tokenCommand(), s.authCommand(),
			s.imageCommand(), s.volumeCommand(), s.backupCommand(), s.snapshotCommand(),
			s.ctxCommand(), s.versionCommand(), s.completionCommand(), s.completeCommand(),
		},
	}
	app.OnUsageError = onUsageError
	each(app.Commands, func(c *cli.Command) {
		c.HideHelp = true
		c.HideHelpCommand = true
		c.OnUsageError = onUsageError
	})
	return app
}

// each calls f for every command below, parents first.
func each(commands []*cli.Command, f func(*cli.Command)) {
	for _, c := range commands {
		f(c)
		each(c.Subcommands, f)
	}
}

// The groups of "skein --help", in this order.
const (
	groupSee      = "See"
	groupChange   = "Change"
	groupInside   = "Inside a container"
	groupMachines = "Machines"
	groupImages   = "Images"
	groupCluster  = "Cluster"
)

var groups = []string{groupSee, groupChange, groupInside, groupMachines, groupImages, groupCluster}

func globalFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "namespace", Aliases: []string{"n"}, EnvVars: []string{"SKEIN_NAMESPACE"}, Usage: "look in `NAMESPACE` instead of the context's own"},
		&cli.StringFlag{Name: "project-name", Aliases: []string{"p"}, Usage: "look in the namespace of the Compose project `NAME`"},
		&cli.StringFlag{Name: "context", EnvVars: []string{"SKEIN_CONTEXT"}, Usage: "use the context `NAME` instead of the current one"},
		&cli.StringFlag{Name: "server", EnvVars: []string{"SKEIN_SERVER"}, Usage: "any node's API, as `URL` https://HOST:PORT"},
		&cli.StringFlag{Name: "token", EnvVars: []string{"SKEIN_TOKEN"}, Usage: "who you are: a `TOKEN` of \"skein token create --role\""},
		&cli.StringFlag{Name: "ca", EnvVars: []string{"SKEIN_CA"}, Usage: "`FILE` with the cluster's CA certificate, PEM"},
		&cli.StringFlag{Name: "request-timeout", Usage: "give up a request after `DURATION`; waiting and following have no part in it"},
		&cli.StringFlag{Name: "socket", EnvVars: []string{"SKEIN_SOCKET"}, Usage: "`PATH` of the agent's socket on this machine"},
	}
}
