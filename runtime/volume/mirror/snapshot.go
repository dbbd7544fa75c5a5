package mirror

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

const (
	// maxLosses is the number of lost snapshots that a Copy remembers.
	maxLosses = mirrorstate.MaxSnapshots + 1
	// mergeRetry is the delay after a merge has failed, usually for lack of space.
	mergeRetry = 30 * time.Second
)

// Errors of operations on snapshots, in addition to those of package undo.
var (
	ErrClosed           = errors.New("this node's copy of the volume is not open")
	ErrResyncing        = errors.New("the snapshot protects a resync that has not finished")
	ErrTooManySnapshots = fmt.Errorf("the volume already has %d snapshots", mirrorstate.MaxSnapshots)
)

// Snapshots describes the snapshots of one copy.
type Snapshots struct {
	List []undo.Info // oldest first
	// Lost has the latest snapshots that the copy has dropped since it was started.
	Lost []LostSnapshot
	// Reverting is described at [Meta].
	Reverting []string
}

// A LostSnapshot was dropped for lack of space or because it was damaged.
type LostSnapshot struct {
	ID    string
	Cause error
}

// Snapshots returns the snapshots of the copy. It does not wait for I/O.
func (c *Copy) Snapshots() (Snapshots, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.image == nil {
		return Snapshots{}, ErrClosed
	}
	return Snapshots{
		List:      c.image.data.List(),
		Lost:      slices.Clone(c.lost),
		Reverting: c.image.meta.Load().Reverting,
	}, nil
}

// describeSnapshots returns the snapshots for a Status. The caller holds mu, and the image is open.
func (c *Copy) describeSnapshots() mirrorstate.Snapshots {
	snapshots := mirrorstate.Snapshots{Known: true, Reverting: c.image.meta.Load().Reverting}
	for _, info := range c.image.data.List() {
		if mirrorstate.IsBackupSnapshot(info.ID) {
			continue
		}
		snapshots.List = append(snapshots.List, c.image.describeSnapshot(info))
	}
	for _, lost := range c.lost {
		snapshots.Lost = append(snapshots.Lost, mirrorstate.LostSnapshot{ID: lost.ID, Cause: lost.Cause.Error()})
	}
	return snapshots
}

// DeleteSnapshot deletes a snapshot from this copy only.
func (c *Copy) DeleteSnapshot(id string) error {
	img, err := c.currentImage()
	if err != nil {
		return err
	}

	img.writing.Lock() // a revert or a resync must not start meanwhile
	defer img.writing.Unlock()

	if err := c.checkUnpinned(img.meta.Load(), id); err != nil {
		return err
	}
	c.decline(id) // the other copies may delete it a little later
	if err := img.data.Delete(id); err != nil {
		return err
	}

	img.mergeDue.Notify()
	c.cfg.Changed()
	return nil
}

func (c *Copy) currentImage() (*image, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.image == nil {
		return nil, ErrClosed
	}
	return c.image, nil
}

// safeResyncEnabled reports whether a resync needs a snapshot.
func (c *Copy) safeResyncEnabled() bool { return c.cfg.SafeResync != nil && c.cfg.SafeResync() }

// checkUnpinned returns an error if a snapshot is the way back from an image that is being
// overwritten.
func (c *Copy) checkUnpinned(meta *Meta, id string) error {
	if slices.Contains(meta.Reverting, id) {
		return ErrReverting
	}
	if mirrorstate.IsResyncSnapshot(id) && meta.Partial && c.safeResyncEnabled() {
		return ErrResyncing
	}
	return nil
}

// reportLost records that the image has dropped a snapshot.
func (c *Copy) reportLost(id string, cause error) {
	c.log.Warn("dropped a snapshot", "snapshot", id, "cause", cause)
	if mirrorstate.IsBackupSnapshot(id) {
		return // the backup or the transfer reports it
	}
	if !errors.Is(cause, undo.ErrDamaged) {
		c.decline(id)
	}

	c.mu.Lock()
	c.lost = append(c.lost, LostSnapshot{ID: id, Cause: cause})
	if len(c.lost) > maxLosses {
		c.lost = slices.Delete(c.lost, 0, 1)
	}
	c.mu.Unlock()

	c.cfg.Changed()
}

// forgetLost records that the image has received a snapshot, which it may have dropped before.
func (c *Copy) forgetLost(id string) {
	c.changeState(func() {
		c.lost = slices.DeleteFunc(c.lost, func(lost LostSnapshot) bool { return lost.ID == id })
	})
}

// mergeDeleted releases the space of deleted and released snapshots, until done is closed. It idles
// half of the time, because writes wait for each step.
func (c *Copy) mergeDeleted(done <-chan struct{}, img *image) {
	for {
		start := time.Now()
		deleteErr := img.deleteReleased()
		worked, mergeErr := img.data.Merge()
		img.mergeFailed.Store(mergeErr != nil)
		err := errors.Join(deleteErr, mergeErr)

		var again <-chan time.Time
		switch {
		case err != nil:
			c.log.Debug("cannot release the space of a deleted snapshot", "err", err)
			again = time.After(mergeRetry)
		case worked:
			again = time.After(time.Since(start))
		}

		select {
		case <-done:
			return
		case <-img.mergeDue.C():
		case <-again:
		}
	}
}

func (img *image) hasSnapshot(id string) bool {
	_, ok := img.data.Lookup(id)
	return ok
}

func (img *image) hasResyncSnapshot() bool {
	return slices.ContainsFunc(img.data.List(), func(info undo.Info) bool { return mirrorstate.IsResyncSnapshot(info.ID) })
}

// checkNewSnapshot returns an error unless the image may get a snapshot with an ID.
func (img *image) checkNewSnapshot(id string) error {
	count := 0
	for _, info := range img.data.List() {
		if info.ID == id {
			return undo.ErrExists
		}
		if countsTowardLimit(info.ID) {
			count++
		}
	}

	if count >= mirrorstate.MaxSnapshots && countsTowardLimit(id) {
		return ErrTooManySnapshots
	}
	return nil
}

func countsTowardLimit(id string) bool {
	return !mirrorstate.IsResyncSnapshot(id) && !mirrorstate.IsBackupSnapshot(id)
}

// takeSnapshot adds a snapshot of the image's present content. The caller holds writing.
func (img *image) takeSnapshot(info undo.Info) error {
	if err := img.checkNewSnapshot(info.ID); err != nil {
		return err
	}

	img.syncing.Lock() // Take syncs the data
	defer img.syncing.Unlock()

	if img.syncErr != nil {
		return img.syncErr
	}
	return img.data.Take(info)
}

// undoDisk adapts a Disk to package undo.
type undoDisk struct {
	Disk

	pool *Pool
}

func (d undoDisk) Open(name string) (undo.File, error) {
	file, err := d.Disk.Open(name)
	if limited, ok := file.(*limitedFile); ok {
		limited.pool = d.pool
	}
	return file, err
}

// List hides SumsFile, which package undo would delete.
func (d undoDisk) List() ([]string, error) {
	names, err := d.Disk.List()
	return slices.DeleteFunc(names, func(name string) bool { return name == SumsFile }), err
}

func (d undoDisk) Free() (int64, error) {
	free, err := d.Disk.Free()
	return free + headroom.Margin(d.Size()), err
}
