package mirror

import (
	"context"
	"slices"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
)

// progressSaveInterval is how often a local scrub stores its position.
const progressSaveInterval = time.Minute

// peerState reports whether the volume has no other member, and whether a mirror is connected and equal.
func (p *primary) peerState() (alone, compared bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	return len(p.peers) == 0, slices.ContainsFunc(p.peers, (*peer).hasSynced)
}

// startLocalScrub verifies the primary on its own if that is due, and no mirror can be compared with it.
// A single copy also gets the sums that it lacks.
func (p *primary) startLocalScrub() {
	alone, compared := p.peerState()
	if compared {
		return
	}

	meta := p.image.meta.Load()
	since := time.Since(meta.Scrubbed)
	clockWasWrong := since < -scrubInterval
	due := since >= scrubInterval || meta.ScrubDue || clockWasWrong

	p.image.writing.Lock()
	lacksSums := p.image.unsummed != nil
	p.image.writing.Unlock()

	needed := due || (alone && lacksSums)
	if !needed || !p.scrubbing.TryLock() {
		return
	}

	p.tasks.Go(func() {
		defer p.scrubbing.Unlock()

		// An error ends the role.
		if due {
			_ = p.scrubAll()
		} else {
			_, _ = p.scrubLocally(p.image.regionsToCheck(p.image.size()), func(int) error { return nil })
		}
	})
}

// scrubAll verifies each region that has data or sums, from where the previous attempt has stopped.
func (p *primary) scrubAll() error {
	img := p.image

	todo := img.allocated()
	for _, region := range img.sums.Regions() {
		if region < todo.capacity() {
			todo.set(region)
		}
	}
	todo.unsetRange(0, max(0, img.meta.Load().ScrubbedTo))

	saved := time.Now()
	complete, err := p.scrubLocally(todo, func(region int) error {
		if time.Since(saved) < progressSaveInterval {
			return nil
		}
		saved = time.Now()
		return img.saveMeta(func(next *Meta) { next.ScrubbedTo = region + 1 })
	})
	if !complete {
		return err
	}
	return p.markScrubbed()
}

func (p *primary) markScrubbed() error {
	defer p.copy.cfg.Changed()

	return p.image.saveMeta(func(next *Meta) {
		next.Scrubbed = time.Now()
		next.ScrubbedTo = 0
		next.ScrubDue = false
	})
}

// requestScrub makes a scrub due, because a disk that has damaged one block may have damaged others.
func (img *image) requestScrub() error {
	img.writing.Lock()
	defer img.writing.Unlock()

	if img.closed || img.meta.Load().ScrubDue {
		return nil
	}
	return img.saveMeta(func(next *Meta) { next.ScrubDue = true })
}

// scrubLocally verifies some regions, and calls done after each. It stops once a mirror can be compared.
func (p *primary) scrubLocally(todo bitmap, done func(region int) error) (complete bool, err error) {
	for region := range todo.all() {
		alone, compared := p.peerState()
		if compared {
			return false, nil
		}

		if err := p.inBackground(p.ctx, func() error { return p.image.scrubRegion(region, alone) }); err != nil {
			return false, err
		}
		if err := done(region); err != nil {
			return false, err
		}
	}
	return true, nil
}

// scrubRegion verifies a region. If adopt is true, the blocks without a sum get that of their content.
func (img *image) scrubRegion(region int, adopt bool) error {
	v, err := img.survey(region, img.size(), true)
	if err != nil || !adopt {
		return err
	}

	for i, stored := range v.Stored {
		if stored == sums.Unknown && v.Found[i].IsContent() {
			if err := img.adoptContent(region); err != nil {
				return err
			}
			break
		}
	}
	img.noteScrubbed(region)
	return nil
}

// adoptContent reads a region again, from the cache and while it cannot change, for the missing sums.
func (img *image) adoptContent(region int) error {
	img.writing.Lock()
	defer img.writing.Unlock()

	start := regionStart(region)
	end := min(start+regionSize, img.size())
	if img.data.NextData(start) >= end {
		return nil
	}

	v := new(survey)
	if err := img.hashRegion(v, start, end); err != nil {
		return err
	}
	img.sums.Adopt(region, &v.Found)
	return nil
}

// inBackground is like inTurn for a scrub, but idles longer while Pods use the disk.
func (p *primary) inBackground(ctx context.Context, work func() error) error {
	// Keep the lock while idle, so that the ratio holds for the whole disk.
	pool := p.image.pool
	if !pool.scrubbing.LockContext(ctx) {
		return context.Cause(ctx)
	}
	defer pool.scrubbing.Unlock()

	var worked time.Duration
	timed := func() error {
		start := time.Now()
		defer func() { worked = time.Since(start) }()
		return work()
	}
	if err := p.inTurn(ctx, timed, scrubWorkRatio); err != nil {
		return err
	}

	if pool.production.isBusy() {
		sleep(ctx, worked*previewIdleRatio)
	}
	return context.Cause(ctx)
}
