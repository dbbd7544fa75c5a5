// Package target resolves arguments, flags and manifests to the objects that a command acts on.
package target

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Set holds the objects that a command changes, with the client and waiter to use.
type Set struct {
	Cluster *client.Cluster
	Refs    []*skeinv1.ObjectRef
	Wait    *wait.Waiter
}

// Resolve connects and finds the objects selected by args or by cmdutil.TargetFlags. If a selector
// matches nothing, it prints a note and returns an empty set.
func Resolve(s *cmdutil.Session, c *cli.Context, args []string) (*Set, error) {
	if _, _, err := output.ParseFormat(c.String("output")); err != nil { // validate before changing anything
		return nil, err
	}
	m, err := ReadManifests(s, c)
	if err != nil {
		return nil, err
	}
	t := &Set{}
	if t.Cluster, err = ConnectFor(s, c, args); err != nil {
		return nil, err
	}
	if t.Wait, err = wait.New(s, c, t.Cluster); err != nil {
		return nil, err
	}
	selected := SelectedByFlags(c)
	switch {
	case m != nil && len(args) > 0:
		return nil, clierr.UnexpectedArg(c, args[0])
	case m != nil && selected, c.Bool("all") && c.String("selector") != "":
		return nil, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "-f, --all and a selector cannot be used together")
	case m != nil:
		t.Refs, err = manifest.Refs(s, m, t.Cluster.Namespace)
		return t, err
	case !selected:
		t.Refs, err = resource.NamedRefs(t.Cluster, c, args)
		return t, err
	}
	refs, err := resource.ParseRefs(args, t.Cluster.Namespace)
	if err != nil {
		return nil, err
	}
	if len(refs) == 0 {
		return nil, clierr.MissingArg(c, "a kind")
	}
	if slices.ContainsFunc(refs, func(ref *skeinv1.ObjectRef) bool { return ref.GetName() != "" }) {
		return nil, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "a selector or --all can only be used with a kind, not with names or -f")
	}
	if t.Refs, err = resource.Find(t.Cluster, c, refs); err != nil {
		return nil, err
	}
	if len(t.Refs) == 0 {
		fmt.Fprintln(s.Stderr, "no matching objects found")
		s.NoteMissingNamespace(c, t.Cluster.Namespace)
	}
	for _, ref := range t.Refs {
		ref.Kind = resource.LookupKind(ref.GetKind()).Names[0] // as the server prints it
	}
	return t, nil
}

// SelectedByFlags reports whether objects are selected by flags instead of by name.
func SelectedByFlags(c *cli.Context) bool {
	return c.Bool("all") || c.String("selector") != "" || c.String("field-selector") != ""
}
