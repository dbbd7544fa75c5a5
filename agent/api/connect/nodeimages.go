package connect

import (
	"context"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/node/imagecopies"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// removalCopyTimeout limits how long the removal of a node waits for its images to be copied.
const removalCopyTimeout = 20 * time.Second

// saveImages copies to other nodes the pushed images that exist only on the node being removed. If
// copying fails, it refuses the removal. If the request is forced, it instead returns a line that
// names the lost images.
func (c *ClusterHandler) saveImages(ctx context.Context, req *skeinv1.RemoveNodeRequest) (lost string, err error) {
	ctx, cancel := context.WithTimeout(ctx, removalCopyTimeout)
	defer cancel()
	_, remaining, reason, err := c.EvacuateImages(ctx, req.GetNode())
	switch {
	case err != nil || len(remaining) == 0:
		return "", err
	case req.GetForce():
		return "\nwarning: the node had the only reachable copy of these pushed images; push them again: " + imagecopies.References(remaining), nil
	}
	return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe,
		`push the images again or delete them with "skein image rm", or pass --force to remove the node and lose the images`,
		"node %s has the only copy of pushed images: %s (%s); nothing was changed", req.GetNode(), imagecopies.References(remaining), reason)
}

// copyImages copies to other nodes the pushed images that exist only on the drained node, and
// reports the result.
func (d *drain) copyImages(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	copied, remaining, reason, err := d.EvacuateImages(ctx, d.node)
	if err != nil {
		return err
	}
	for _, img := range copied {
		if err := d.reporter.Send(&skeinv1.AwaitResponse{Line: "image " + img.Reference + " was copied to another node"}); err != nil {
			return err
		}
	}
	if len(remaining) == 0 {
		return nil
	}
	return d.reporter.Send(&skeinv1.AwaitResponse{
		Line: fmt.Sprintf("warning: node %s has the only copy of pushed images: %s (%s)", d.node, imagecopies.References(remaining), reason),
	})
}
