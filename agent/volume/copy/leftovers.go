package copy

import (
	"context"
	"maps"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
)

// A directory that becomes a mirrored volume stays on its node: as an unassigned replica after an import
// or a restore, and as quarantined data after a conversion. The leader assigns neither.

// yieldDelay is how long package reconcile usually needs to turn the directory into a replica.
const yieldDelay = 3 * time.Second

// markLeftovers ends the retention of a replica once this node serves the volume as a mirrored one, and
// that of both kinds of leftovers once the volume is deleted for good.
func (c *Copier) markLeftovers(mirrors map[string]storage.NodeMirror) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for id, mirror := range mirrors {
		_, isDirectory := c.assignment[id]
		isServedHere := !isDirectory && mirror.Record.PrimaryNode() == c.cfg.Name
		switch {
		case mirror.Remove:
			c.purged[id] = true
		case !isServedHere || c.deleted[id]:
			continue
		}

		c.deleted[id] = true
		c.marked.Notify()
	}
}

// removeConverted removes the former directories of the mirrored volumes that were deleted for good.
func (c *Copier) removeConverted() error {
	c.mu.Lock()
	purged := maps.Clone(c.purged)
	c.mu.Unlock()

	for id := range purged {
		if err := c.cfg.RemoveConverted(id); err != nil {
			return err
		}

		c.mu.Lock()
		delete(c.purged, id)
		c.mu.Unlock()
	}
	return nil
}

// awaitCleaning waits until the next cleaning is due. It returns false if ctx is done first.
func (c *Copier) awaitCleaning(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(cleanInterval):
		return true
	case <-c.marked:
		return sleep(ctx, yieldDelay)
	}
}
