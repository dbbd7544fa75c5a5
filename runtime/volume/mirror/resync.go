package mirror

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/skein-dev/skein/internal/protocol/compat"
)

// A Limiter makes the resyncs, scrubs and transfers of a node take turns, in short steps.
type Limiter chan struct{}

// NewLimiter returns a Limiter for all copies on a node.
func NewLimiter() Limiter { return make(Limiter, 1) }

const (
	// settleInterval is how often a resync records its progress on the mirror.
	settleInterval = 2 * time.Second

	scrubInterval = 7 * 24 * time.Hour
	// minScrubDelay is the least time between a resync and a scrub that is overdue.
	minScrubDelay = time.Minute
	// maxScrubAge is the longest plausible time since a mirror's last scrub.
	maxScrubAge = 100 * scrubInterval
)

// The ratios of working time to idle time.
const (
	resyncWorkRatio = 4
	scrubWorkRatio  = 1
)

// resync starts sending all writes to the mirror, and makes the regions equal that may differ.
func (s *stream) resync(hello Hello, answer welcome) error {
	p := s.primary
	peer := s.peer

	minLen := bitmapLen(s.size)
	if len(answer.Dirty) < minLen || len(answer.Allocated) < minLen {
		return fmt.Errorf("%w: the mirror's bitmaps are too short", errProtocol)
	}

	if !answer.Verifies {
		return &compat.TooOldError{Program: compat.Helper, Name: "the mirror process on " + peer.node}
	}
	s.blank = answer.Blank

	// Each write either is in the bitmap or goes to the stream, because none happens in between.
	p.image.writing.Lock()
	dirty := s.dirtyOnPrimary().union(answer.Dirty)
	s.attach(hello)
	p.image.writing.Unlock()

	allocated := p.image.allocated()
	todo := dirty.intersect(allocated.union(answer.Allocated)).truncated(s.size)

	total := int64(todo.count()) * regionSize
	p.changeState(func() {
		peer.status.Problem = ""
		peer.status.Total = total
		peer.status.Remaining = total
	})
	p.copy.cfg.Changed()

	if err := s.resyncRegions(todo, allocated); err != nil {
		return err
	}

	s.settle(stageSynced, nil)
	p.copy.cfg.Changed()
	return context.Cause(s.ctx)
}

// dirtyOnPrimary returns a copy of the primary's bitmap, with the length that the mirror expects.
// The caller holds the image's writing lock.
func (s *stream) dirtyOnPrimary() bitmap {
	return newBitmap(s.size).union(s.primary.image.dirty)
}

// attach makes this the stream to which the peer's writes go. It closes the stream instead if its
// Hello is out of date. The caller holds the image's writing lock.
func (s *stream) attach(hello Hello) {
	p := s.primary
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.size != s.size || p.record.Generation != hello.Generation {
		s.close(errVolumeChanged)
		return
	}

	if s.ctx.Err() == nil {
		s.peer.stream = s
		s.peer.transferDue = true
		s.peer.transferProblem = ""
		s.peer.flushed = 0 // the mirror may have lost its disk since the last stream
		s.sendMark()
	}
}

// resyncRegions compares the regions in todo, and removes each from todo when it is equal.
// allocated has the regions in which the primary has data.
func (s *stream) resyncRegions(todo, allocated bitmap) error {
	p := s.primary
	peer := s.peer

	lastSettle := time.Now()
	for region := range holesFirst(todo, allocated) {
		if err := s.compareInTurn(s.compare, region, resyncWorkRatio); err != nil {
			return err
		}
		todo.unset(region)

		p.mu.Lock()
		peer.status.Remaining = max(0, peer.status.Remaining-regionSize)
		p.mu.Unlock()

		if time.Since(lastSettle) >= settleInterval {
			s.settle(stageResyncing, todo)
			lastSettle = time.Now()
		}
	}
	return nil
}

// holesFirst yields the regions in todo, and those that allocated lacks first. A thin mirror then frees
// space before it needs more.
func holesFirst(todo, allocated bitmap) iter.Seq[int] {
	return func(yield func(int) bool) {
		for _, hasData := range []bool{false, true} {
			for region := range todo.all() {
				if allocated.has(region) == hasData && !yield(region) {
					return
				}
			}
		}
	}
}

// settle lets the mirror clear the regions that have been compared and are clean on the primary.
// With stageSynced, it also completes the resync.
func (s *stream) settle(stage uint64, todo bitmap) {
	p := s.primary
	p.image.writing.Lock()
	defer p.image.writing.Unlock()

	p.changeState(func() {
		keep := s.dirtyOnPrimary().union(todo)
		s.send(settleFrame(p.image.checkpoint(), stage, keep))

		if stage == stageSynced {
			s.synced = true
			s.peer.status.Total = 0
			s.sendMark()
			s.requestFlush()
		}
	})
}

// compareInTurn calls compare, but yields to other work unless flushes are waiting for it.
// workRatio is the ratio of working time to idle time.
func (s *stream) compareInTurn(compare func(region int) error, region, workRatio int) error {
	p := s.primary

	p.mu.Lock()
	flushesWait := s.peer.required() && !s.synced
	p.mu.Unlock()
	if flushesWait {
		return compare(region)
	}

	return p.inTurn(s.ctx, func() error { return compare(region) }, workRatio)
}

// inTurn calls work when no other resync, scrub or transfer of the node is running, and then idles.
func (p *primary) inTurn(ctx context.Context, work func() error, workRatio int) error {
	turn := lock(p.copy.cfg.Limiter)
	if !turn.LockContext(ctx) {
		return context.Cause(ctx)
	}

	start := time.Now()
	err := work()
	worked := time.Since(start)

	// Keep the turn while idle, so that the ratio holds for the whole node.
	sleep(ctx, worked/time.Duration(workRatio))
	turn.Unlock()

	img := p.image
	if img.policy().Preview && img.pool.production.isBusy() {
		sleep(ctx, worked*previewIdleRatio)
	}
	return err
}
