// Package adapt adjusts a converted Compose project to the node and the Jobs that it has in the
// cluster.
package adapt

import (
	"context"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/jobs"
	"github.com/skein-dev/skein/cli/internal/project/options"
)

// ToCluster adjusts a converted project to its current state in the cluster, and switches to its
// namespace.
func ToCluster(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest) (*manifest.Manifest, error) {
	cluster.Namespace = m.Project.Project
	adapted, err := ChooseNode(ctx, opt, cluster, m)
	if err != nil {
		return nil, err
	}
	adapted, err = jobs.KeepExisting(ctx, opt, cluster, adapted)
	if err != nil {
		return nil, err
	}
	adapted.Base = m.Base
	adapted.Reconvert = m.Reconvert
	return adapted, nil
}
