package cmdutil

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/text/textwrap"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Session holds the state of one CLI invocation.
type Session struct {
	Stdin            *os.File
	Stdout           io.Writer // for data, filtered on a terminal; see Text for messages
	Stderr           io.Writer // for messages, filtered and wrapped on a terminal
	Redraw           io.Writer // like Stderr, but unfiltered; for output.Progress
	RawStdout        io.Writer // for binary data and interactive programs, written unchanged
	RawStderr        io.Writer // for the output of other programs, written unchanged
	OutFile          *os.File  // the file behind Stdout, for the terminal size
	ErrFile          *os.File  // the file behind Stderr
	InTTY            bool
	OutTTY           bool
	ErrTTY           bool
	Quiet            bool // the command has --quiet
	Now              func() time.Time
	App              *cli.App
	Args             []string               // the command line
	Trailing         []string               // words after "--", for commands that run a program
	Cluster          *client.Cluster        // nil until Connect succeeds
	ClusterArgs      string                 // flags that select the cluster, such as " --context NAME"
	DefaultNamespace string                 // the namespace used when no flag sets one
	Changed          []*skeinv1.ObjectRef   // changed objects, to be printed in the -o format
	Previews         []*skeinv1.GetResponse // dry-run results, to be printed in the -o format
	Skipped          int                    // number of files that "cp" skipped
	labHint          string                 // hint for an unreachable cluster, if it is a lab
	Project          string                 // value of -p, for commands that do not read Compose files
	NamespaceSet     bool                   // the namespace came from a flag, not a context or the environment

	Namespaces []string // the value of each -n on the command line

	// The digests of standing warnings; see WarnIfNew.
	ShownWarnings    []uint32 // those of the project's last successful apply; sorted
	StandingWarnings []uint32 // those of this command so far

	Dial    client.DialFunc // nil selects the network of this computer
	Version string          // version of the CLI
	NewApp  func() *cli.App // builds a new command tree, for completion

	// DockerSocket is the socket of this host's Docker engine unless DOCKER_HOST is set. Tests leave it empty.
	DockerSocket string
}

// Text returns the writer for messages and tables on standard output. It wraps lines on a terminal
// only, so scripts always see whole lines.
func (s *Session) Text() io.Writer {
	if !s.OutTTY {
		return s.Stdout
	}
	return textwrap.Writer{W: s.Stdout, Columns: s.Columns}
}

// Warn prints warnings from the server.
func (s *Session) Warn(warnings []string) {
	for _, text := range warnings {
		fmt.Fprintf(s.Stderr, "warning: %s\n", textutil.Sanitize(s.Qualify(text)))
	}
}

// Action adapts a command's implementation to a [cli.ActionFunc].
func (s *Session) Action(run func(*Session, *cli.Context) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		s.Quiet = c.Bool("quiet")
		return run(s, c)
	}
}

// Connect returns a client for the cluster selected by flags, environment variables or the current
// context, in that order. It does not send a request.
func (s *Session) Connect(c *cli.Context) (*client.Cluster, error) {
	target, err := client.ChooseTarget(c)
	if err != nil {
		return nil, err
	}
	defaultNamespace := cmp.Or(os.Getenv("SKEIN_NAMESPACE"), target.GetNamespace(), client.DefaultNamespace)
	target.Namespace = defaultNamespace
	if c.IsSet("namespace") {
		target.Namespace = cmp.Or(c.String("namespace"), client.DefaultNamespace)
	}
	limit, err := ParseDuration("--request-timeout", c.String("request-timeout"))
	if err != nil {
		return nil, err
	}
	target.Dial = s.Dial
	target.Switched = s.NoteSwitch
	target.Retrying = s.NoteSwitch
	cluster, err := client.Dial(target, c.Command.HelpName, client.RequestTimeout(limit))
	if err == nil {
		s.Cluster = cluster
		s.DefaultNamespace = defaultNamespace
		s.labHint = client.LabHint(target.ClientContext)
	}
	return cluster, err
}

// NoteSwitch reports that the client has moved to another server, or is waiting for another leader.
func (s *Session) NoteSwitch(notice string) {
	fmt.Fprintf(s.Stderr, "warning: %s\n", textutil.Sanitize(notice))
}

// InLab reports whether the cluster is a lab on this computer.
func (s *Session) InLab() bool { return s.labHint != "" }

func (s *Session) WarnSkipped(notice string) {
	s.Skipped++
	fmt.Fprintf(s.Stderr, "note: skipped: %s\n", textutil.Sanitize(notice))
}

// PrintText prints a human-readable response from the server.
func (s *Session) PrintText(resp *skeinv1.TextResponse) {
	s.WarnStale(resp.GetAgeMs(), resp.GetNote())
	fmt.Fprintln(s.Text(), strings.TrimRight(textutil.Sanitize(s.withClusterArgs(resp.GetText())), "\n"))
}

// Report prints each failure in err and returns the exit code. The first failure determines the
// code, except that any other failure takes precedence over a convergence timeout.
func (s *Session) Report(ctx context.Context, err error) int {
	if err == nil {
		return 0
	}
	code := 0
	for _, e := range clierr.Flatten(err) {
		var status clierr.ExitStatus
		if errors.As(e, &status) {
			code = clierr.WorseCode(code, int(status))
			continue
		}
		f := clierr.From(e)
		if ctx.Err() != nil && f.Code == clierr.ExitFailed {
			f = &clierr.Failure{Code: clierr.ExitCanceled}
		}
		if errors.As(e, new(*client.UnreachableError)) && s.labHint != "" {
			f = &clierr.Failure{Message: f.Message, Hint: s.labHint, Code: f.Code}
		}
		code = clierr.WorseCode(code, f.Code)
		if f.Message != "" {
			fmt.Fprintf(s.Stderr, "skein: %s\n", textutil.Sanitize(s.Qualify(f.Message)))
		}
		if f.Hint != "" {
			fmt.Fprintf(s.Stderr, "hint: %s\n", textutil.Sanitize(s.QualifyHint(f.Hint)))
		}
	}
	return code
}

// WarnStale prints a warning if a response was served without a leader. The warning gives the age
// of the data, and note describes any information that is missing from the response.
func (s *Session) WarnStale(ageMs int64, note string) {
	switch {
	case ageMs < 0:
		fmt.Fprintln(s.Stderr, "warning: this node has not seen a leader since it started; the age of this data is unknown")
	case ageMs > 0:
		d := time.Duration(ageMs) * time.Millisecond
		text := textutil.Age(d)
		if d < time.Minute {
			text = fmt.Sprintf("%.1fs", d.Seconds())
		}
		fmt.Fprintf(s.Stderr, "warning: no leader; this data is %s old\n", text)
	}
	if note != "" {
		fmt.Fprintln(s.Stderr, "warning: "+textutil.Sanitize(s.Qualify(note)))
	}
}

// ColorEnabled reports whether color is allowed. See https://no-color.org.
func ColorEnabled() bool { return os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" }

// PrintResult prints the result line for an object, or only its name with -o name. For other
// formats, it records the object for listing.PrintChanged.
func (s *Session) PrintResult(c *cli.Context, ref *skeinv1.ObjectRef, action string) {
	s.PrintResultAs(c.String("output"), ref, action)
}

// PrintResultAs is like PrintResult, but takes the value of -o.
func (s *Session) PrintResultAs(format string, ref *skeinv1.ObjectRef, action string) {
	switch format {
	case "":
		fmt.Fprintf(s.Text(), "%s %s\n", textutil.Sanitize(resource.FormatRef(ref)), action)
	case "name":
		fmt.Fprintln(s.Stdout, textutil.Sanitize(resource.FormatRef(ref)))
	default:
		s.Changed = append(s.Changed, ref)
	}
}

// Columns returns the width of the terminal, or 80 if there is none.
func (s *Session) Columns() int {
	for _, file := range []int{int(s.OutFile.Fd()), int(s.ErrFile.Fd()), int(s.Stdin.Fd())} {
		if columns, _, err := term.GetSize(file); err == nil && columns > 0 {
			return columns
		}
	}
	return 80
}
