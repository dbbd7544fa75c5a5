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

// ErrNotTold says that the leader has not told this node to keep a copy, or not yet.
var ErrNotTold = errors.New("this node was not told to keep a copy of it")

const (
	// short is from which share on copies that nobody wants are removed at once.
	short = 0.8
	// keepUnwanted is how long they are kept otherwise: a mistake, or a cluster restored from an
	// old snapshot, may want them again.
	keepUnwanted = 24 * time.Hour
	cleanEvery   = time.Minute
	verifyEvery  = 24 * time.Hour // each copy is read back, as disks forget
)

// Take takes a copy of a volume that another node sends. The images of its Pods come first, as they
// may go on here soon.
func (c *Copier) Take(ctx context.Context, from, id string, generation int64, images map[string]string, conn io.ReadWriteCloser) error {
	v, is := c.volume(id)
	if !is || v.Owner != from || v.Generation != generation {
		return fmt.Errorf("volume %s of node %s: %w", id, from, ErrNotTold)
	}
	c.prepare(ctx, images)
	_, err := c.cfg.Copies.Receive(ctx, conn, replication.Target{ID: id, Generation: generation})
	return err
}

// imagePatience is how long a copy waits for images: less than its sender waits for a sign.
const imagePatience = stall * 2 / 3

// prepare has images ready for Pods that may go on here. Without them there is a copy all the same.
func (c *Copier) prepare(ctx context.Context, images map[string]string) {
	if c.cfg.DiskUsed() >= short {
		return // they would be the first to be removed again
	}
	ctx, cancel := context.WithTimeout(ctx, imagePatience)
	defer cancel()
	for reference, digest := range images {
		if err := c.cfg.Prepare(ctx, reference, digest); err != nil && ctx.Err() == nil {
			c.log.Warn("an image is not ready for Pods that may go on here from a copy", "image", reference, "err", err)
		}
	}
}

// clean removes the copies that nobody wants, until ctx ends.
func (c *Copier) clean(ctx context.Context) error {
	unwanted, verified := map[string]time.Time{}, map[string]time.Time{}
	for {
		if err := c.verifyOne(ctx, verified, time.Now()); err != nil && ctx.Err() == nil {
			c.log.Warn("a copy cannot be read back", "err", err)
		}
		if err := c.removeUnwanted(ctx, unwanted, time.Now()); err != nil && ctx.Err() == nil {
			c.log.Warn("copies that nobody wants are kept", "err", err)
		}
		if !sleep(ctx, cleanEvery) {
			return nil
		}
	}
}

// verifyOne reads one copy back that has not been for long. When it was is in verified; a new agent
// begins to count anew.
func (c *Copier) verifyOne(ctx context.Context, verified map[string]time.Time, now time.Time) error {
	copies, err := c.cfg.Copies.Copies()
	for _, copied := range copies {
		at, known := verified[copied.ID]
		if !known {
			verified[copied.ID] = now
		}
		if !known || copied.Number == 0 || now.Sub(at) < verifyEvery {
			continue
		}
		verified[copied.ID] = now
		found, err := c.cfg.Copies.Verify(ctx, copied.ID)
		if errors.Is(err, replication.ErrBusy) {
			verified[copied.ID] = at // soon
			continue
		}
		if err == nil && found.Damaged > 0 {
			c.log.Warn("the disk has damaged a copy, and the next one mends it", "volume", copied.ID, "files", found.Damaged)
		}
		return err
	}
	return err
}

// removeUnwanted removes copies of which the leader says nothing, since when is in unwanted.
func (c *Copier) removeUnwanted(ctx context.Context, unwanted map[string]time.Time, now time.Time) error {
	c.mu.Lock()
	here, ended := c.here, maps.Clone(c.ended)
	c.mu.Unlock()
	if here == nil {
		return nil // the leader has told nothing yet: that does not mean that nothing is wanted
	}
	copies, err := c.cfg.Copies.Copies()
	errs := []error{err}
	found := map[string]bool{}
	for _, copied := range copies {
		if v, is := here[copied.ID]; is && !v.Remove {
			continue
		}
		found[copied.ID] = true
		if unwanted[copied.ID].IsZero() {
			unwanted[copied.ID] = now
		}
		if !ended[copied.ID] && now.Sub(unwanted[copied.ID]) < keepUnwanted && c.cfg.DiskUsed() < short {
			continue
		}
		if err := c.cfg.Copies.Remove(ctx, copied.ID); err != nil {
			errs = append(errs, fmt.Errorf("volume %s: %w", copied.ID, err))
			continue
		}
		c.log.Info("copy removed that nobody wants", "volume", copied.ID)
	}
	for id := range unwanted {
		if !found[id] {
			delete(unwanted, id)
		}
	}
	return errors.Join(errs...)
}
