package releasewatch

import (
	"context"

	"github.com/skein-dev/skein/cli/internal/client"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Current returns the state of a project's newest release. It has a trial only while that is active.
func Current(ctx context.Context, cluster *client.Cluster, project string) (*skeinv1.ReleaseProgress, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := cluster.WatchRelease(ctx, &skeinv1.WatchReleaseRequest{Namespace: project})
	if err != nil {
		return nil, err
	}

	progress, err := stream.Receive()
	cancel()
	_ = stream.Close() // Receive has reported any error
	return progress, err
}
