package mirror

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

var errFull = errors.New("the node's disk is full")

const (
	// A write that continues a run of at least minSequential allocated bytes also allocates half of
	// that length in advance, up to maxAhead.
	minSequential = 4 * unitSize
	maxAhead      = regionSize

	// minRoom is the free space above the headroom that ends the state Full. Snapshots are dropped
	// only if that leaves as much.
	minRoom = 8 << 20

	// fullWriteRetry is how often a primary repeats a write that has no room.
	fullWriteRetry = 250 * time.Millisecond
	// roomInterval is how often a Full copy measures its disk.
	roomInterval = time.Second
	// fullResyncRetry is how often a Full mirror may try a resync; see Copy.mayResyncWhileFull.
	fullResyncRetry = 5 * time.Minute
)

// space is the state of a thin image's allocation. image.writing guards its first three fields.
type space struct {
	// units are known to be allocated in full. Others may be allocated too.
	units unitSet
	// credit is the number of bytes that may be allocated before the disk is measured again.
	credit int64
	// refused is the range of the latest write that had no room, without its data.
	refused change

	full   atomic.Bool
	filled notify.Signal // full has become true

	mounting atomic.Pointer[primary] // see Device.SetMounting
}

func (img *image) isThin() bool { return img.meta.Load().Record.Thin }

// A dataFile is the file of an image, as package undo uses it.
type dataFile struct {
	File

	image *image
}

func (f dataFile) Zero(off, n int64) error {
	if f.image.isThin() {
		return f.Punch(off, n)
	}
	return f.File.Zero(off, n)
}

// allocate ensures that a change will not find the disk full. After errFull, the image remains
// usable. The caller holds writing until it has applied the change, because zeroing frees space.
func (img *image) allocate(chg change) error {
	if chg.data == nil || !img.isThin() {
		return nil
	}

	end := chg.off + chg.n
	img.findUnits(chg)
	start, missing := img.space.units.firstMissing(chg.off, end)
	if !missing {
		return nil
	}

	err := img.allocateAhead(start, end)
	if !undo.IsDiskFull(err) {
		return img.failOn(err)
	}

	// Part of a unit is allocated after a trim, and seems to be so after a restart.
	if img.file.NextHole(chg.off) >= end {
		return nil
	}

	err = img.borrowUnits(start, end)
	if !undo.IsDiskFull(err) {
		return img.failOn(err)
	}

	err = img.allocateFromSnapshots(start, end)
	if !undo.IsDiskFull(err) {
		return img.failOn(err)
	}

	img.space.refused = change{off: chg.off, n: chg.n}
	img.setFull()
	return errFull
}

// findUnits adds the units that are full of data in the regions of a change, unless the index already
// has these regions. The caller holds writing.
func (img *image) findUnits(chg change) {
	first, last := span(chg.off, chg.n)
	for region := first; region <= last; region++ {
		if _, known := img.space.units[region]; known {
			continue
		}

		end := regionStart(region + 1)
		for off := img.file.NextData(regionStart(region)); off < end; {
			hole := min(img.file.NextHole(off), end)
			if hole <= off { // the end of the file, or an error
				break
			}

			img.space.units.add(unitEnd(off), unitStart(hole))
			off = img.file.NextData(hole)
		}
	}
}

// allocateAhead is like allocateUnits, but takes more for a sequential write if there is room.
func (img *image) allocateAhead(start, end int64) error {
	if run := img.space.units.runBefore(start, 2*maxAhead); run >= minSequential {
		if err := img.allocateUnits(start, end+run/2); !undo.IsDiskFull(err) {
			return err
		}
	}
	return img.allocateUnits(start, end)
}

// allocateUnits allocates the units that a range touches. It returns ENOSPC at the node's headroom.
// The caller holds writing.
func (img *image) allocateUnits(start, end int64) error {
	start = unitStart(start)
	n := min(unitEnd(end), img.size()) - start

	if img.space.credit < n {
		free, err := img.roomToGrow()
		if err != nil {
			return err
		}
		if free < n {
			return errHeadroom
		}
		img.space.credit = min(free, n+growthStep)
	}

	if err := img.file.Allocate(start, n); err != nil {
		img.space.credit = 0
		return err
	}

	img.paceAdvance(n)
	img.space.credit -= n
	img.space.units.add(start, start+n)
	return nil
}

// allocateFromSnapshots is like allocateUnits, but first drops snapshots in the node's order. If the
// disk would be full without them too, it keeps them and tries the overdraft.
func (img *image) allocateFromSnapshots(start, end int64) error {
	img.pool.dropping.Lock()
	defer img.pool.dropping.Unlock()

	// Another copy may have made room meanwhile.
	if err := img.allocateUnits(start, end); !undo.IsDiskFull(err) {
		return err
	}
	free, err := img.roomToGrow()
	if err != nil {
		return err
	}

	n := unitEnd(end) - unitStart(start)
	missing := n + minRoom - min(free, 0)
	switch {
	case img.pool.freeForGrowth(img, missing) >= missing:
		// XFS and btrfs report the space of a deleted file late, which must not cost another snapshot.
		img.space.credit = n + minRoom
	case free+img.overdraft() >= n:
		img.space.credit = n
	default:
		return errHeadroom
	}
	return img.allocateUnits(start, end)
}

// hasMinRoom reports whether the image can grow by minRoom, if necessary at the cost of snapshots.
func (img *image) hasMinRoom() bool {
	free, err := img.roomToGrow()
	if err != nil {
		return false
	}
	if free >= minRoom {
		return true
	}

	img.pool.dropping.Lock()
	defer img.pool.dropping.Unlock()

	// A Full mirror receives no write that would drop a snapshot whose protection has ended.
	return !img.pool.isSettling() && img.pool.freeForGrowth(img, minRoom-free) > 0
}

func (img *image) setFull() {
	if !img.space.full.Swap(true) {
		img.space.filled.Notify()
	}
}

// checkFull returns errFull if the copy is Full.
func (img *image) checkFull() error {
	if img.space.full.Load() {
		return errFull
	}
	return nil
}

// clearFullIfRoom ends the state Full if the disk has minRoom, and room for the refused write.
func (img *image) clearFullIfRoom() {
	if !img.hasMinRoom() {
		return
	}

	img.writing.Lock()
	defer img.writing.Unlock()

	// A quota can refuse space that is reported as free. The next write handles any other error.
	if chg := img.space.refused; chg.n > 0 {
		if err := img.allocateUnits(chg.off, chg.off+chg.n); undo.IsDiskFull(err) {
			return
		}
	}

	img.space.refused = change{}
	img.space.full.Store(false)
}

// watchRoom reports when the image becomes Full, and then polls for room, until ctx is done.
func (c *Copy) watchRoom(ctx context.Context, img *image) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-img.space.filled.C():
		}

		c.log.Warn("the disk has no room for a thin volume")
		c.cfg.Changed()

		for img.space.full.Load() {
			if !sleep(ctx, roomInterval) {
				return
			}
			img.clearFullIfRoom()
		}

		c.log.Info("the disk has room for a thin volume again")
		c.cfg.Changed()
	}
}

// mayResyncWhileFull reports whether a Full mirror accepts a data connection now. The mirror may be
// full of data that the primary has since trimmed, and only a resync frees that. It frees nothing
// while a snapshot keeps the old data. The caller holds mu.
func (c *Copy) mayResyncWhileFull(img *image, hello Hello) bool {
	needsSnapshot := c.safeResyncEnabled() && !img.meta.Load().Blank
	now := c.cfg.Now()
	if !hello.Stale || needsSnapshot || now < c.nextFullResync {
		return false
	}

	c.nextFullResync = now + fullResyncRetry
	return true
}

// writeWithRoom is like write, but waits for room on the disk. It holds no lock meanwhile.
func (p *primary) writeWithRoom(chg change) (flushDue bool, err error) {
	for {
		flushDue, err = p.write(chg)
		if delay := time.Duration(p.image.delay.Swap(0)); delay > 0 {
			sleep(p.ctx, min(delay, maxPaceDelay))
		}
		if !errors.Is(err, errFull) {
			return flushDue, err
		}

		if !sleep(p.ctx, fullWriteRetry) {
			return false, context.Cause(p.ctx)
		}
	}
}
