package mirror

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

const (
	// minGain is the least space for which a Pool gives up a snapshot.
	minGain = 1 << 20
	// settleTime is how long a file system may take to report the space of a deleted file.
	settleTime = 2 * time.Second
)

// A Pool is the copies that share a disk. It frees space for any of them, in one order.
type Pool struct {
	// dropping is held while snapshots are chosen and dropped. It is acquired after image.writing,
	// and before the lock of any undo.Store.
	dropping lock
	// cloning is held while a clone works or idles. It is acquired before the lock of any undo.Store.
	cloning lock
	// scrubbing is held while a scrub in the background works or idles. It is acquired before the Limiter.
	scrubbing lock

	// surveying guards survey. It is acquired before the lock of any undo.Store.
	surveying lock
	survey    *diskSurvey // the latest result of recentSurvey, or nil

	production diskActivity

	mu        sync.Mutex // guards the fields below
	images    []*image   // replaced, never modified
	droppedAt time.Time
}

// NewPool returns a Pool without copies; see Config.Pool.
func NewPool() *Pool {
	return &Pool{
		dropping:   newLock(),
		cloning:    newLock(),
		scrubbing:  newLock(),
		surveying:  newLock(),
		production: diskActivity{since: time.Now()},
	}
}

func (p *Pool) add(img *image) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.images = append(slices.Clone(p.images), img)
}

func (p *Pool) remove(img *image) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.images = slices.DeleteFunc(slices.Clone(p.images), func(other *image) bool { return other == img })
}

func (p *Pool) members() []*image {
	p.mu.Lock()
	defer p.mu.Unlock()

	return p.images
}

// A drop removes the oldest remaining snapshots of an image.
type drop struct {
	image *image
	last  undo.Info
	rank  mirrorstate.Rank // the highest of last and all older snapshots
	bytes int64
}

// dropsFor returns the drops that may make room for an image, in the order in which they happen. Those
// of one image stay in the order of its snapshots.
func (p *Pool) dropsFor(user *image) []drop {
	if user.policy().Preview {
		return user.dropsFor(user)
	}

	var drops []drop
	for _, img := range p.members() {
		drops = append(drops, img.dropsFor(user)...)
	}
	slices.SortStableFunc(drops, func(a, b drop) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), a.last.Time.Compare(b.last.Time))
	})
	return drops
}

// dropsFor returns the drops of the snapshots that are older than any that user must spare.
func (img *image) dropsFor(user *image) []drop {
	var drops []drop
	next := drop{image: img, rank: mirrorstate.RankPreview}
	for _, info := range img.data.Droppable() {
		if img.spares(info, user) {
			break
		}

		next.last = info
		next.rank = max(next.rank, img.rankOf(info.ID))
		next.bytes += info.Bytes
		if next.bytes >= minGain {
			drops = append(drops, next)
			next.bytes = 0
		}
	}
	return drops
}

func (img *image) rankOf(id string) mirrorstate.Rank {
	policy := img.policy()
	switch {
	case policy.Preview:
		return mirrorstate.RankPreview
	case !countsTowardLimit(id): // a backup or a resync can be repeated
		return mirrorstate.RankOlder
	}
	return policy.Snapshots[id].Rank
}

// spares reports whether user must do without the space of one of the image's snapshots.
func (img *image) spares(info undo.Info, user *image) bool {
	policy := img.policy()
	if policy.Reverting {
		return true
	}
	if user == img && policy.Limited && img.hasYielded(info) {
		return false
	}
	return time.Now().Before(policy.Snapshots[info.ID].SparedUntil)
}

func bytesOf(drops []drop) int64 {
	var total int64
	for _, d := range drops {
		total += d.bytes
	}
	return total
}

// free drops as few snapshots as free n bytes for an image, and returns their size. It drops none if
// all would be too few. The caller holds dropping.
func (p *Pool) free(user *image, n int64) (freed int64) {
	drops := p.dropsFor(user)
	if bytesOf(drops) < n {
		return 0
	}

	for _, d := range drops {
		if freed >= n {
			break
		}

		p.noteDrop()
		// The snapshot may have just been pinned or deleted. An I/O error fails its own copy.
		if d.image.data.DropThrough(d.last.ID) == nil {
			freed += d.bytes
		}
	}
	return freed
}

// freeForGrowth is like free, but drops nothing while a merge is releasing the space of a deleted
// snapshot. Until then, that space counts for an older snapshot, which is still needed.
func (p *Pool) freeForGrowth(user *image, n int64) (freed int64) {
	var planned int64
	for _, d := range p.dropsFor(user) {
		if planned < n && d.image.data.IsMerging() && !d.image.mergeFailed.Load() {
			return 0
		}
		planned += d.bytes
	}
	return p.free(user, n)
}

func (p *Pool) noteDrop() {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.droppedAt = time.Now()
}

// isSettling reports whether the disk may not yet report the space of a dropped snapshot as free.
func (p *Pool) isSettling() bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	return time.Since(p.droppedAt) < settleTime
}

// advance returns how far the images may have grown beyond their limit; see image.advance.
func (p *Pool) advance() int64 {
	var largest int64
	for _, img := range p.members() {
		if !img.policy().Preview {
			largest = max(largest, img.advance())
		}
	}
	return largest
}
