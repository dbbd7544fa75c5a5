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
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Session is one invocation of skein.
type Session struct {
	Stdin            *os.File
	Stdout           io.Writer
	Stderr           io.Writer
	OutFile          *os.File // behind stdout, asked for its size
	ErrFile          *os.File // behind stderr
	InTTY            bool
	OutTTY           bool
	ErrTTY           bool
	Now              func() time.Time
	App              *cli.App
	Args             []string               // the command line
	Trailing         []string               // what followed "--", for verbs that run a program
	Cluster          *client.Cluster        // that the command line is about, nil before it is known
	ClusterArgs      string                 // " --context NAME", if flags say which cluster is meant
	DefaultNamespace string                 // the namespace that a command line without flags is about
	Changed          []*skeinv1.ObjectRef   // by this command, to be printed as -o says
	Previews         []*skeinv1.GetResponse // likewise, what --dry-run did not change
	Skipped          int                    // files that "cp" has left out
	lab              string                 // what to look at if the cluster, which is a lab, does not answer
	Project          string                 // that -p names, of verbs that take no Compose files
	NamespaceSet     bool                   // the command line names the namespace; a context or the environment may, too

	Namespaces []string // the value of each -n on the command line

	Version string          // the version of this program
	NewApp  func() *cli.App // builds a new command tree, for completion
}

// Warn tells what the server says beside its answer.
func (s *Session) Warn(warnings []string) {
	for _, text := range warnings {
		fmt.Fprintf(s.Stderr, "warning: %s\n", textutil.Sanitize(s.Qualify(text)))
	}
}

// Action adapts a command's implementation to a [cli.ActionFunc].
func (s *Session) Action(run func(*Session, *cli.Context) error) cli.ActionFunc {
	return func(c *cli.Context) error { return run(s, c) }
}

// Connect picks the cluster that flags, variables and contexts name, in this
// order, and prepares to call it. It sends nothing yet.
func (s *Session) Connect(c *cli.Context) (*client.Cluster, error) {
	target, err := client.ChooseTarget(c)
	if err != nil {
		return nil, err
	}
	usual := cmp.Or(os.Getenv("SKEIN_NAMESPACE"), target.GetNamespace(), client.DefaultNamespace)
	target.Namespace = usual
	if c.IsSet("namespace") {
		target.Namespace = cmp.Or(c.String("namespace"), client.DefaultNamespace)
	}
	limit, err := ParseDuration("--request-timeout", c.String("request-timeout"))
	if err != nil {
		return nil, err
	}
	cluster, err := client.Dial(target, c.Command.HelpName, client.RequestTimeout(limit))
	if err == nil {
		s.Cluster, s.DefaultNamespace, s.lab = cluster, usual, client.LabHint(target)
	}
	return cluster, err
}

func (s *Session) WarnSkipped(what string) {
	s.Skipped++
	fmt.Fprintf(s.Stderr, "note: left out: %s\n", textutil.Sanitize(what))
}

// PrintText prints what the server wrote for people.
func (s *Session) PrintText(answer *skeinv1.TextResponse) {
	s.WarnStale(answer.GetAgeMs(), answer.GetNote())
	fmt.Fprintln(s.Stdout, strings.TrimRight(textutil.Sanitize(s.sameWay(answer.GetText())), "\n"))
}

// Report tells the person what went wrong and returns the exit code. Of several
// failures each is told, and the first one that is not a mere delay decides.
func (s *Session) Report(ctx context.Context, err error) int {
	if err == nil {
		return 0
	}
	code := 0
	for _, one := range clierr.Flatten(err) {
		var status clierr.ExitStatus
		if errors.As(one, &status) {
			code = clierr.WorseCode(code, int(status))
			continue
		}
		f := clierr.From(one)
		if ctx.Err() != nil && f.Code == clierr.ExitFailed {
			f = &clierr.Failure{Code: clierr.ExitCanceled}
		}
		if errors.As(one, new(*client.UnreachableError)) && s.lab != "" {
			f = &clierr.Failure{Message: f.Message, Hint: s.lab, Code: f.Code}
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

// WarnStale says how old an answer is that no leader gave, and what it cannot
// tell.
func (s *Session) WarnStale(ageMs int64, note string) {
	switch {
	case ageMs < 0:
		fmt.Fprintln(s.Stderr, "warning: no leader, and none was heard since the node started; how old this answer is nobody can tell")
	case ageMs > 0:
		d := time.Duration(ageMs) * time.Millisecond
		text := textutil.Age(d)
		if d < time.Minute {
			text = fmt.Sprintf("%.1fs", d.Seconds())
		}
		fmt.Fprintf(s.Stderr, "warning: no leader; this answer is %s old\n", text)
	}
	if note != "" {
		fmt.Fprintln(s.Stderr, "warning: "+textutil.Sanitize(s.Qualify(note)))
	}
}

// ColorEnabled honours https://no-color.org.
func ColorEnabled() bool { return os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" }

// PrintResult tells what was done to an object, with -o name its name alone. For other formats the object is
// noted, and listing.PrintChanged prints it.
func (s *Session) PrintResult(c *cli.Context, ref *skeinv1.ObjectRef, what string) {
	switch c.String("output") {
	case "":
		fmt.Fprintf(s.Stdout, "%s %s\n", textutil.Sanitize(resource.FormatRef(ref)), what)
	case "name":
		fmt.Fprintln(s.Stdout, textutil.Sanitize(resource.FormatRef(ref)))
	default:
		s.Changed = append(s.Changed, ref)
	}
}

func (s *Session) WarnAll(notices []string) {
	for _, n := range notices {
		fmt.Fprintf(s.Stderr, "warning: %s\n", textutil.Sanitize(s.Qualify(n)))
	}
}

// Columns is how wide the terminal is, or 80.
func (s *Session) Columns() int {
	for _, file := range []int{int(s.OutFile.Fd()), int(s.Stdin.Fd())} {
		if columns, _, err := term.GetSize(file); err == nil && columns > 0 {
			return columns
		}
	}
	return 80
}
