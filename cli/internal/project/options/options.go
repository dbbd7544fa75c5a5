// Package options holds the parsed flags and the dependencies of a command that works on a Compose
// project. Package projectflags fills them in.
package options

import (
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

	// The files and their conversion.
	Files          []string
	FilesSet       bool
	Compose        compose.Options // the directory, the profiles and the environment
	ProjectName    string
	Namespace      string
	EnvFromCluster bool
	Scale          []string // SERVICE=N
	Node           string
	Offline        bool // the conversion does not read the cluster

	// Images.
	Pull    bool
	Build   bool
	Builder string

	// Changes to the cluster.
	Preview          Preview
	Trial            bool
	Prune            bool
	AllowUnsupported bool
	NoDeps           bool
	Remove           bool  // --rm
	GraceSeconds     int64 // -1 selects each Pod's own grace period

	// Output and waiting.
	Results    manifest.ApplyOptions
	TimeoutSet bool // otherwise, health checks extend the timeout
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

// ApplyCommand returns the command line that applies the same project, with extra flags.
func (o *Options) ApplyCommand(extra ...string) string {
	words := []string{"skein apply"}
	add := func(flag string, values ...string) {
		for _, value := range values {
			words = append(words, flag, textutil.ShellQuote(value))
		}
	}

	add("-f", o.Files...)
	add("--profile", o.Compose.Profiles...)
	add("--env-file", o.Compose.EnvFiles...)
	if o.ProjectName != "" {
		add("-p", o.ProjectName)
	}
	if o.EnvFromCluster { // without it, the command would apply and store empty values
		words = append(words, "--env-from-cluster")
	}
	if o.Trial {
		words = append(words, "--trial")
	}
	return strings.Join(append(words, extra...), " ")
}
