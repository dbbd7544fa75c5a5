package mirror

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// sharing is the state with which an image shares its disk. DESIGN.md has the limits.
type sharing struct {
	pool   *Pool
	policy func() mirrorstate.RoomPolicy

	// image.writing guards these two fields of keepMargin.
	untilMarginCheck int64 // bytes of changes
	snapshotBytes    int64 // at the last check

	// These two fields are the latest Deletions, from the agent or from the primary.
	untrimmed atomic.Int64
	yielded   atomic.Int64 // in Unix nanoseconds

	mergeFailed atomic.Bool  // at the latest attempt
	delay       atomic.Int64 // of the next write, in nanoseconds; see paceAdvance

	// These two fields are the results of measureCapacity, or 0 before the first.
	capacity atomic.Int64
	offer    atomic.Int64

	// measuring is held during such a measurement, and guards the two fields that describe the latest.
	// It is acquired before Pool.surveying.
	measuring    lock
	measuredAt   time.Time
	measuredSize int64 // the image's disk space
}

func (c *Copy) policy() mirrorstate.RoomPolicy {
	if c.cfg.Policy == nil {
		return mirrorstate.RoomPolicy{}
	}
	return c.cfg.Policy()
}

// ownFree is like Disk.Free, but leaves out what a preview must not use.
func (img *image) ownFree() (int64, error) {
	if img.policy().Preview {
		return RoomForPreviews(img.disk)
	}
	return img.disk.Free()
}

// roomForTransfers returns the space that snapshots from other copies may take. They must not leave
// the node's limited volumes without any.
func (img *image) roomForTransfers() (int64, error) {
	free, err := img.ownFree()
	return free - 2*headroom.Slack(img.disk.Size()), err
}

// roomForBase returns the space for the temporary base of a transfer. That includes a quarter of the
// margin, so that snapshots can leave a full disk. The undo.Store drops a base that has taken a third of
// what was left, which is before keepMargin would drop another snapshot.
func (img *image) roomForBase() (int64, error) {
	free, err := img.ownFree()
	if img.policy().Preview {
		return free, err
	}
	return free + headroom.Margin(img.disk.Size())/4, err
}

// roomToGrow returns by how much the image can grow before snapshots give way. It may be negative.
func (img *image) roomToGrow() (int64, error) {
	free, err := img.ownFree()
	return free + img.advance(), err
}

// overdraft returns how much of the margin the image may take when no snapshot gives way. A limited
// file system has stopped growing by then, but needs a few blocks to commit deletions. Any file system
// needs some to replay its journal.
func (img *image) overdraft() int64 {
	p := img.space.mounting.Load()
	isMounting := p != nil && p.ctx.Err() == nil
	if !img.policy().Limited && !isMounting {
		return 0
	}
	return headroom.Margin(img.disk.Size()) / 3
}

// keepMargin drops the snapshots of any volume, in the node's order, once this image's undo files
// grow into the second half of the margin. The undo.Store drops its own when all of it is gone. The
// caller holds writing, and is about to apply chg.
func (img *image) keepMargin(chg change) {
	img.untilMarginCheck -= max(chg.n, undo.BlockSize)
	if img.untilMarginCheck > 0 {
		return
	}
	img.untilMarginCheck = growthStep / 2

	before := img.snapshotBytes
	img.snapshotBytes = 0
	for _, info := range img.data.List() {
		img.snapshotBytes += info.Bytes
	}
	if img.snapshotBytes <= before || img.isReverting() {
		return
	}

	if img.policy().Preview {
		img.yieldToProduction()
		return
	}

	free, err := img.disk.Free()
	margin := headroom.Margin(img.disk.Size())
	left := free + img.pool.advance() + margin
	if err != nil || left >= margin/2 {
		return // the change itself reveals a disk that has failed
	}

	img.pool.dropping.Lock()
	defer img.pool.dropping.Unlock()

	if img.pool.isSettling() && left >= margin/4 {
		return
	}
	img.pool.free(img, max(-left, 0)+minGain)
}

// yieldToProduction drops a preview's snapshots while the disk has no room for previews.
func (img *image) yieldToProduction() {
	droppable := bytesOf(img.dropsFor(img))
	if droppable == 0 {
		return
	}
	free, err := img.ownFree()
	if err != nil || free >= 0 {
		return
	}

	img.pool.dropping.Lock()
	defer img.pool.dropping.Unlock()

	img.pool.free(img, min(-free, droppable))
}

// startSharing runs shareDisk until stop is called. It saves the Meta, so it must not outlive the
// image. The first lease already carries the offer.
func (c *Copy) startSharing(ctx context.Context, img *image) (stop func()) {
	if img.policy().Limited {
		img.measureCapacity()
	}

	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { c.shareDisk(ctx, img) })
	return func() {
		cancel()
		running.Wait()
	}
}

// shareDisk does the work that no write triggers, until ctx is done.
func (c *Copy) shareDisk(ctx context.Context, img *image) {
	for sleep(ctx, untilTick(c.cfg.Now(), roomInterval)) {
		policy := img.policy()
		if policy.Limited {
			img.saveYielded()
			img.pollCapacity()
		}

		if policy.Preview {
			img.yieldToProduction()
		} else if id := img.nextToMerge(); id != "" && c.DeleteSnapshot(id) == nil {
			c.reportLost(id, undo.ErrNoRoom)
		}
	}
}

// nextToMerge returns a snapshot that must give way before an older one, and whose merge would soon
// no longer fit. It returns "" if there is none.
func (img *image) nextToMerge() string {
	if img.data.IsMerging() {
		return "" // the sizes are about to change
	}

	var next string
	highest := mirrorstate.RankPreview
	for _, info := range img.data.List() {
		rank := img.rankOf(info.ID)
		highest = max(highest, rank)
		if rank == highest || !countsTowardLimit(info.ID) || img.spares(info, nil) {
			continue
		}

		goesFirst := next == "" || rank < img.rankOf(next)
		if goesFirst && img.isMergeDue(info, rank) {
			next = info.ID
		}
	}
	return next
}

func (img *image) isMergeDue(info undo.Info, rank mirrorstate.Rank) bool {
	free, err := img.disk.Free()
	margin := headroom.Margin(img.disk.Size())
	if err != nil || info.Bytes < minGain || free >= 2*info.Bytes+margin {
		return false
	}

	// The user's own snapshots are not given up in advance, or while another can simply be dropped.
	if rank >= mirrorstate.RankUser {
		drops := img.pool.dropsFor(img)
		hasAlternative := len(drops) > 0 && drops[0].rank <= rank
		if free+img.pool.advance() >= 0 || hasAlternative {
			return false
		}
	}

	cost, err := img.data.MergeCost(info.ID)
	if err != nil || info.Bytes-cost < minGain {
		return false
	}
	needed := 2 * cost // a merge takes at most half of the room
	return needed <= free+margin && free < needed+margin
}
