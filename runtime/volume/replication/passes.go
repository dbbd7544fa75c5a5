package replication

import (
	"cmp"
	"context"
	"fmt"
	"time"
)

// A passer reads one member of a group, and passes on what has changed since its previous pass.
type passer interface {
	// livePass scans the volume once, sending changed content as it is read.
	livePass(ctx context.Context) (passResult, error)
	// hold scans the frozen volume and writes the changes to the spool.
	hold(ctx context.Context, to *spool) error
	// release sends the changes that hold has read.
	release(ctx context.Context, from *spool) error
}

// passResult describes a pass that ran while the Pods were running.
type passResult struct {
	changed    bool          // some file differed from the previous pass
	read, sent int64         // bytes
	took       time.Duration // excluding the time spent sending
	// walked means that the pass has started to track changes, so the next one will take less time.
	walked bool
}

const (
	maxPasses          = 6       // while the Pods are running
	finalPassThreshold = 4 << 20 // a pass that reads or sends at most this many bytes triggers the final pass
)

// passes reads a group at one point in time.
type passes struct {
	Group
	members  []passer
	spoolDir string
	always   bool          // call Freeze even if no file is changing
	frozen   time.Duration // duration of Freeze
}

// run reads the volumes until everything sent describes one point in time, and returns that time.
// A pass covers all members before the next begins. n is the number of the first pass.
func (p *passes) run(ctx context.Context, n int) (time.Time, error) {
	for ; ; n++ {
		start := time.Now()
		var sum passResult
		for _, w := range p.members {
			r, err := w.livePass(ctx)
			if err != nil {
				return start, err
			}
			sum = passResult{sum.changed || r.changed, sum.read + r.read, sum.sent + r.sent, sum.took + r.took, sum.walked || r.walked}
		}
		isStill := !sum.changed && !p.always
		if p.Freeze == nil || p.Await != nil || isStill {
			// No file has changed since an earlier pass read it, so all files had that content
			// when this pass began.
			return start, nil
		}
		// The first pass picks up all changes since the last transfer, so it says little about the
		// final pass. Later passes see only files that change constantly.
		isSmall := min(sum.read, sum.sent) <= finalPassThreshold
		predictsFinal := n > 1 && !sum.walked
		if n >= maxPasses || predictsFinal && isSmall {
			return p.frozenPass(ctx, sum)
		}
	}
}

// frozenPass reads the last changes while the writers are paused, and sends them afterward.
func (p *passes) frozenPass(ctx context.Context, previous passResult) (time.Time, error) {
	limit := cmp.Or(max(p.MaxFreeze, 0), DefaultMaxFreeze)
	if previous.took > limit {
		return time.Time{}, fmt.Errorf("%w: reading %d MiB of constantly changing files takes %v, but the limit is %v",
			ErrFreeze, previous.read>>20, previous.took.Round(time.Millisecond), limit)
	}
	spools := make([]*spool, len(p.members))
	for i := range p.members {
		spools[i] = &spool{dir: p.spoolDir, limit: spoolInMemory / len(p.members)}
		defer spools[i].close()
	}
	var at time.Time
	start := time.Now()
	err := p.Freeze(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("%w: reading the changes took longer than %v", ErrFreeze, limit))
		defer cancel()
		at = time.Now()
		for i, w := range p.members {
			if err := w.hold(ctx, spools[i]); err != nil {
				return err
			}
		}
		return nil
	})
	p.frozen = time.Since(start)
	for i, w := range p.members {
		if err == nil {
			err = w.release(ctx, spools[i])
		}
	}
	return at, err
}
