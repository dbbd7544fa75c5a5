package rollout

import (
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/patch"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// restartInOrder restarts workloads. Services of a project are restarted after those they depend
// on, together with the services that depend on them with restart: true.
func restartInOrder(s *cmdutil.Session, c *cli.Context, to *target.Set, body *skeinv1.PatchRequest) error {
	layers := [][]*skeinv1.ObjectRef{to.Refs}
	elsewhere := slices.ContainsFunc(to.Refs, func(ref *skeinv1.ObjectRef) bool { return ref.GetNamespace() != to.Cluster.Namespace })
	if len(to.Refs) > 0 && !elsewhere && project.Exists(c.Context, to.Cluster) {
		graph, err := project.Dependencies(c.Context, to.Cluster)
		if err != nil {
			return err
		}
		if !c.Bool("no-deps") {
			to.Refs = graph.WithDependents(to.Refs)
		}
		layers = graph.Layers(to.Refs)
		project.WarnUnappliedEdits(s, c, to.Cluster, to.Refs)
	}
	var failures []error
	for _, layer := range layers {
		part := *to
		part.Refs = layer
		if failures = append(failures, patch.Targets(s, c, &part, body, "restarted")); c.Context.Err() != nil {
			break
		}
	}
	return clierr.Join(failures)
}
