package copy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"time"

	"github.com/skein-dev/skein/runtime/volume/replication"
)

// ErrNotAssigned is returned if the leader has not, or not yet, assigned a replica to this node.
var ErrNotAssigned = errors.New("no replica of the volume is assigned to this node")

const (
	// lowDiskThreshold is the disk usage at which unassigned replicas are removed immediately.
	lowDiskThreshold = 0.8
	// unassignedRetention is how long unassigned replicas are kept below that threshold. They may
	// be needed again after a mistake, or after the cluster is restored from an old snapshot.
	unassignedRetention = 24 * time.Hour
	cleanInterval       = time.Minute
	verifyInterval      = 24 * time.Hour // replicas are read back to detect disk corruption
)

// Receive receives a replica of a volume from another node. It first pulls the images of the
// volume's Pods, because those Pods may soon fail over to this node.
func (c *Copier) Receive(ctx context.Context, from, id string, generation int64, images map[string]string, conn io.ReadWriteCloser) error {
	v, ok := c.volume(id)
	if !ok || v.Owner != from || v.Generation != generation {
		return fmt.Errorf("volume %s of node %s: %w", id, from, ErrNotAssigned)
	}
	c.prepare(ctx, images)
	_, err := c.cfg.Copies.Receive(ctx, conn, replication.Target{ID: id, Generation: generation})
	return err
}

// imageTimeout bounds how long a transfer waits for images. It is shorter than the sender's
// stallTimeout.
const imageTimeout = stallTimeout * 2 / 3

// prepare pulls the images of Pods that may fail over to this node. A failure does not prevent the
// transfer.
func (c *Copier) prepare(ctx context.Context, images map[string]string) {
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

// clean verifies replicas and removes unassigned ones until ctx is done.
func (c *Copier) clean(ctx context.Context) error {
	unassigned := map[string]time.Time{}
	verified := map[string]time.Time{}
	for {
		if err := c.verifyOne(ctx, verified, time.Now()); err != nil && ctx.Err() == nil {
			c.log.Warn("cannot verify replica", "err", err)
		}
		if err := c.removeUnassigned(ctx, unassigned, time.Now()); err != nil && ctx.Err() == nil {
			c.log.Warn("cannot remove unassigned replicas", "err", err)
		}
		if !sleep(ctx, cleanInterval) {
			return nil
		}
	}
}

// verifyOne verifies one replica that is due for a check. verified holds the time of each replica's
// last check, and is empty after the agent restarts.
func (c *Copier) verifyOne(ctx context.Context, verified map[string]time.Time, now time.Time) error {
	copies, err := c.cfg.Copies.Replicas()
	for _, replica := range copies {
		at, known := verified[replica.ID]
		if !known {
			verified[replica.ID] = now
		}
		if !known || replica.Number == 0 || now.Sub(at) < verifyInterval {
			continue
		}
		verified[replica.ID] = now
		found, err := c.cfg.Copies.Verify(ctx, replica.ID)
		if errors.Is(err, replication.ErrBusy) {
			verified[replica.ID] = at // retry in the next round
			continue
		}
		if err == nil && found.Damaged > 0 {
			c.log.Warn("replica is corrupted; the next transfer will repair it", "volume", replica.ID, "files", found.Damaged)
		}
		return err
	}
	return err
}

// removeUnassigned removes replicas that are not in the assignment. unassigned records when each
// replica was first found to be missing from the assignment.
func (c *Copier) removeUnassigned(ctx context.Context, unassigned map[string]time.Time, now time.Time) error {
	c.mu.Lock()
	assignment := c.assignment
	deleted := maps.Clone(c.deleted)
	c.mu.Unlock()
	if assignment == nil {
		return nil // no assignment yet, which is not the same as an empty one
	}
	copies, err := c.cfg.Copies.Replicas()
	errs := []error{err}
	found := map[string]bool{}
	for _, replica := range copies {
		if v, ok := assignment[replica.ID]; ok && !v.Remove {
			continue
		}
		found[replica.ID] = true
		if unassigned[replica.ID].IsZero() {
			unassigned[replica.ID] = now
		}
		if !deleted[replica.ID] && now.Sub(unassigned[replica.ID]) < unassignedRetention && c.cfg.DiskUsed() < lowDiskThreshold {
			continue
		}
		if err := c.cfg.Copies.Remove(ctx, replica.ID); err != nil {
			errs = append(errs, fmt.Errorf("volume %s: %w", replica.ID, err))
			continue
		}
		c.log.Info("removed unassigned replica", "volume", replica.ID)
	}
	for id := range unassigned {
		if !found[id] {
			delete(unassigned, id)
		}
	}
	return errors.Join(errs...)
}
