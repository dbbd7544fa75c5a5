// Package options holds the parsed flags and the dependencies of a command that works on a Compose
// project. Package projectflags fills them in.
package options

import (
	"strconv"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Options are read-only. A flag that the command does not have keeps its zero value.
type Options struct {
	Session *cmdutil.Session
	// Connect returns a new client, in the namespace that the command line selects. It sends no request.
	Connect func() (*client.Cluster, error)

	// Ask returns the user's answer to a question. It is nil if the command cannot ask.
	Ask func(question string) (bool, error)
	// AskUser is like Ask, but is also nil with --yes, which must not answer its questions.
	AskUser func(question string) (bool, error)

	// The files and their conversion.
	Files          []string
	FilesSet       bool
	Compose        compose.Options // the directory, the profiles and the environment
	ProjectName    string
	Namespace      string
	EnvFromCluster bool
	Scale          []string // SERVICE=N
	Node           string
	InPlace        bool
	CopyFiles      bool // --in-place=false
	MayCreate      bool // the command applies the project, or shows what that would do
	Offline        bool // the conversion does not read the cluster

	// Images.
	Pull    bool
	Build   bool
	Builder string

	// Changes to the cluster.
	Preview          Preview
	Trial            bool
	Prune            bool
	Allow            bool // host access
	AllowUnsupported bool
	AllowNoSnapshot  bool
	NoDeps           bool
	Remove           bool  // --rm
	GraceSeconds     int64 // -1 selects each Pod's own grace period

	// Output and waiting.
	Results    manifest.ApplyOptions
	TimeoutSet bool // otherwise, health checks extend the timeout
	// AllWarnings includes the warnings that the project's last apply has printed.
	AllWarnings bool
}

// Preview holds the flags that run a project as a preview of another. An empty value differs from an
// absent flag, because it may come from an unset shell variable.
type Preview struct {
	Source         string // --data-from
	SourceSet      bool
	TTL            string
	TTLSet         bool
	AllowEgress    bool
	AllowEgressSet bool
}

// Requested reports whether any of the flags is set.
func (p Preview) Requested() bool { return p.SourceSet || p.TTLSet || p.AllowEgressSet }

// Quiet reports whether progress is suppressed.
func (o *Options) Quiet() bool { return o.Results.Wait.Quiet }

// NewWaiter fails if the timeout is invalid.
func (o *Options) NewWaiter(cluster *client.Cluster) (*wait.Waiter, error) {
	return o.Results.Wait.NewWaiter(o.Session, cluster)
}

// PrintResult prints the result for an object in the requested format.
func (o *Options) PrintResult(ref *skeinv1.ObjectRef, action string) {
	o.Session.PrintResultAs(o.Results.Format, ref, action)
}

// A commandLine holds the quoted words of a hint's command.
type commandLine []string

// add adds a flag once for each value that is not empty.
func (c *commandLine) add(flag string, values ...string) {
	for _, value := range values {
		if value != "" {
			*c = append(*c, flag, textutil.ShellQuote(value))
		}
	}
}

func (c *commandLine) addIf(set bool, flag string) {
	if set {
		*c = append(*c, flag)
	}
}

// projectCommand returns a command with the flags that select the project.
func (o *Options) projectCommand(command string) commandLine {
	c := commandLine{command}
	c.add("-f", o.Files...)
	c.add("--profile", o.Compose.Profiles...)
	c.add("--env-file", o.Compose.EnvFiles...)
	c.add("-p", o.ProjectName)
	return c
}

// ApplyCommand returns the command line that applies the same project, with extra flags.
func (o *Options) ApplyCommand(extra ...string) string {
	c := o.projectCommand("skein apply")
	c.addIf(o.EnvFromCluster, "--env-from-cluster") // without it, the command would apply and store empty values
	c.addIf(o.Trial, "--trial")
	c.add("--scale", o.Scale...)
	c.add("--node", o.Node)
	c.addIf(o.InPlace, "--in-place")
	c.addIf(o.CopyFiles, "--in-place=false")
	c.addIf(o.Allow, "--allow")
	c.addIf(o.AllowUnsupported, "--allow-unsupported")

	// Without these, a new preview would be an ordinary project, which is not isolated.
	c.add("--data-from", o.Preview.Source)
	c.add("--ttl", o.Preview.TTL)
	c.addIf(o.Preview.AllowEgressSet, "--allow-egress="+strconv.FormatBool(o.Preview.AllowEgress))
	return strings.Join(append(c, extra...), " ")
}

// ImportCommand returns the command line that fills a claim of the project from standard input.
func (o *Options) ImportCommand(claim string) string {
	return strings.Join(o.projectCommand("skein volume import "+claim+" -"), " ")
}
