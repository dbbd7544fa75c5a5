package copy

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/skein-dev/skein/runtime/volume/replication"
)

// ErrNotAssigned is returned if the leader has not, or not yet, assigned a replica to this node.
var ErrNotAssigned = errors.New("no replica of the volume is assigned to this node")

// imageTimeout bounds how long a transfer waits for images. It is shorter than the sender's
// stallTimeout.
const imageTimeout = stallTimeout * 2 / 3

// Receive receives a replica of a volume from another node. It first pulls the images of the
// volume's Pods, because those Pods may soon fail over to this node.
func (c *Copier) Receive(
	ctx context.Context, from, id string, generation int64, images map[string]string, conn io.ReadWriteCloser,
) error {
	volume, ok := c.volume(id)
	if !ok || volume.Owner != from || volume.Generation != generation {
		return fmt.Errorf("volume %s of node %s: %w", id, from, ErrNotAssigned)
	}

	c.pullImages(ctx, images)

	_, err := c.cfg.Copies.Receive(ctx, conn, replication.Target{ID: id, Generation: generation})
	return err
}

// pullImages pulls the images of Pods that may fail over to this node. A failure does not prevent
// the transfer.
func (c *Copier) pullImages(ctx context.Context, images map[string]string) {
	if c.cfg.DiskUsed() >= lowDiskThreshold {
		return // garbage collection would delete these images first
	}

	ctx, cancel := context.WithTimeout(ctx, imageTimeout)
	defer cancel()

	for reference, digest := range images {
		if err := c.cfg.Prepare(ctx, reference, digest); err != nil && ctx.Err() == nil {
			c.log.Warn("cannot pull image for failover", "image", reference, "err", err)
		}
	}
}
