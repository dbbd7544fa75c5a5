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

// Targets are the objects that a verb changes, and what it needs to do so.
type Set struct {
	Cluster *client.Cluster
	Refs    []*skeinv1.ObjectRef
	Wait    *wait.Waiter
}

// Resolve connects, and finds the objects that args name, or that flags choose where the
// verb has cmdutil.TargetFlags. There are none where a selector matches nothing, which is told.
func Resolve(s *cmdutil.Session, c *cli.Context, args []string) (*Set, error) {
	if _, _, err := output.ParseFormat(c.String("output")); err != nil { // before anything is changed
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
	chosen := SelectedByFlags(c)
	switch {
	case m != nil && len(args) > 0:
		return nil, clierr.UnexpectedArg(c, args[0])
	case m != nil && chosen, c.Bool("all") && c.String("selector") != "":
		return nil, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "-f, --all and a selector contradict each other")
	case m != nil:
		t.Refs, err = manifest.Refs(s, m, t.Cluster.Namespace)
		return t, err
	case !chosen:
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
		return nil, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "a selector, or --all, goes with a kind alone")
	}
	if t.Refs, err = resource.Find(t.Cluster, c, refs); err != nil {
		return nil, err
	}
	if len(t.Refs) == 0 {
		fmt.Fprintln(s.Stderr, "nothing matches")
		s.NoteMissingNamespace(c, t.Cluster.Namespace)
	}
	for _, ref := range t.Refs {
		ref.Kind = resource.LookupKind(ref.GetKind()).Names[0] // as the server prints it
	}
	return t, nil
}

// SelectedByFlags reports that flags say which objects are meant, not their names.
func SelectedByFlags(c *cli.Context) bool {
	return c.Bool("all") || c.String("selector") != "" || c.String("field-selector") != ""
}
