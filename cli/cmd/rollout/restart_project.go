package rollout

import (
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/patch"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/project/lifecycle"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// restartInOrder restarts workloads. In a Compose project, each service is restarted after its
// dependencies. Services that depend on a restarted service with "restart: true" are restarted too.
func restartInOrder(s *cmdutil.Session, c *cli.Context, targets *target.Set, body *skeinv1.PatchRequest) error {
	layers := [][]*skeinv1.ObjectRef{targets.Refs}
	otherNamespace := slices.ContainsFunc(targets.Refs, func(ref *skeinv1.ObjectRef) bool { return ref.GetNamespace() != targets.Cluster.Namespace })
	if len(targets.Refs) > 0 && !otherNamespace && live.Exists(c.Context, targets.Cluster) {
		graph, err := lifecycle.Dependencies(c.Context, targets.Cluster)
		if err != nil {
			return err
		}
		if !c.Bool("no-deps") {
			targets.Refs = graph.WithDependents(targets.Refs)
		}
		layers = graph.Layers(targets.Refs)
		convert.WarnUnappliedEdits(c.Context, projectflags.Parse(s, c), targets.Cluster, targets.Refs)

		kills := lifecycle.WatchKills(c.Context, targets.Cluster)
		defer kills.Warn(c.Context, s)
	}
	var failures []error
	for _, layer := range layers {
		part := *targets
		part.Refs = layer
		failures = append(failures, patch.Targets(s, c, &part, body, "restarted"))
		if c.Context.Err() != nil {
			break
		}
	}
	return clierr.Join(failures)
}
