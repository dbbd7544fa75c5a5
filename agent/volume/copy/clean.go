package copy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/skein-dev/skein/runtime/volume/replication"
)

const (
	// lowDiskThreshold is the disk usage at which unassigned replicas are removed immediately.
	lowDiskThreshold = 0.8
	// unassignedRetention is how long unassigned replicas are kept below that threshold. They may
	// be needed again after a mistake, or after the cluster is restored from an old snapshot.
	unassignedRetention = 24 * time.Hour
	cleanInterval       = time.Minute
	verifyInterval      = 24 * time.Hour // replicas are read back to detect disk corruption
)

// clean verifies replicas and removes unassigned ones until ctx is done.
func (c *Copier) clean(ctx context.Context) error {
	unassignedSince := map[string]time.Time{}
	verifiedAt := map[string]time.Time{}
	for {
		if err := c.verifyOne(ctx, verifiedAt, time.Now()); err != nil && ctx.Err() == nil {
			c.log.Warn("cannot verify replica", "err", err)
		}
		if err := c.removeUnassigned(ctx, unassignedSince, time.Now()); err != nil && ctx.Err() == nil {
			c.log.Warn("cannot remove unassigned replicas", "err", err)
		}
		if err := c.removeConverted(); err != nil {
			c.log.Warn("cannot remove the former directory of a deleted volume", "err", err)
		}

		if !c.awaitCleaning(ctx) {
			return nil
		}
	}
}

// verifyOne verifies one replica that is due for a check. verifiedAt holds the time of each
// replica's last check. It is empty after the agent restarts, and a replica's first interval starts
// when verifyOne first finds the replica.
func (c *Copier) verifyOne(ctx context.Context, verifiedAt map[string]time.Time, now time.Time) error {
	replicas, listErr := c.cfg.Copies.Replicas() // the replicas that could be listed are still checked
	for _, replica := range replicas {
		last, known := verifiedAt[replica.ID]
		if !known {
			verifiedAt[replica.ID] = now
			continue
		}
		if replica.Number == 0 || now.Sub(last) < verifyInterval {
			continue
		}

		checked, err := c.cfg.Copies.Verify(ctx, replica.ID)
		if errors.Is(err, replication.ErrBusy) {
			continue // it stays due
		}
		verifiedAt[replica.ID] = now

		if err == nil && checked.Damaged > 0 {
			c.log.Warn("replica is corrupted; the next transfer will repair it",
				"volume", replica.ID, "files", checked.Damaged)
		}
		return err
	}
	return listErr
}

// removeUnassigned removes replicas that are not in the assignment. unassignedSince records when
// each replica was first found to be missing from the assignment.
func (c *Copier) removeUnassigned(ctx context.Context, unassignedSince map[string]time.Time, now time.Time) error {
	c.mu.Lock()
	assignment := c.assignment
	deleted := maps.Clone(c.deleted)
	c.mu.Unlock()
	if assignment == nil {
		return nil // no assignment yet, which is not the same as an empty one
	}

	replicas, listErr := c.cfg.Copies.Replicas()
	errs := []error{listErr}
	unassigned := map[string]bool{}
	for _, replica := range replicas {
		id := replica.ID
		if volume, ok := assignment[id]; ok && !volume.Remove {
			continue
		}

		if !deleted[id] && c.cfg.Keeps != nil && c.cfg.Keeps(id) {
			continue
		}

		unassigned[id] = true
		if unassignedSince[id].IsZero() {
			unassignedSince[id] = now
		}

		retained := !deleted[id] && now.Sub(unassignedSince[id]) < unassignedRetention
		if retained && c.cfg.DiskUsed() < lowDiskThreshold {
			continue
		}

		if err := c.cfg.Copies.Remove(ctx, id); err != nil {
			errs = append(errs, fmt.Errorf("volume %s: %w", id, err))
			continue
		}
		c.log.Info("removed unassigned replica", "volume", id)
	}

	for id := range unassignedSince {
		if !unassigned[id] {
			delete(unassignedSince, id)
		}
	}
	return errors.Join(errs...)
}
