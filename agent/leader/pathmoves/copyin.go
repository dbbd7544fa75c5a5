package pathmoves

import (
	"context"
	"errors"
	"strings"
	"sync"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// copyIn takes a move into claims from its present phase to Finishing. The nodes keep the state of their
// copies in memory, so every attempt starts them over.
func (r *run) copyIn(ctx context.Context) error {
	switch r.move.Phase {
	case inplace.Stopping: // nothing is renamed yet, so the services can run during the next attempt
		return r.advance(ctx, inplace.Syncing, nil)
	case inplace.Copying:
		if err := r.stopPods(ctx); err != nil {
			return err
		}
	default:
		for _, u := range r.move.Uploads {
			if err := r.cfg.API.Upload(ctx, r.project, u); err != nil {
				return err
			}
		}
	}

	copies := r.startCopies(ctx)
	defer copies.stop()
	if err := r.stopOnceCaughtUp(ctx, copies); err != nil {
		return err
	}
	if err := r.await(copies, func() bool { return false }); err != nil {
		return err
	}
	return r.advance(ctx, inplace.Finishing, r.switchWorkloads)
}

// stopOnceCaughtUp leads from Syncing to Copying.
func (r *run) stopOnceCaughtUp(ctx context.Context, c *copies) error {
	if r.move.Phase != inplace.Syncing {
		return nil
	}
	if err := r.await(c, c.allCaughtUp); err != nil {
		return err
	}

	if err := r.advance(ctx, inplace.Stopping, nil); err != nil {
		return err
	}
	if err := r.stopPods(ctx); err != nil {
		return err
	}
	return r.advance(ctx, inplace.Copying, nil)
}

// copies are the running copies of all paths of a move. They run together, because the services stop only once.
type copies struct {
	stop    func()
	running int
	results chan copyResult
	changed chan struct{}

	mu       sync.Mutex
	progress []Progress
}

type copyResult struct {
	notes      []string
	nodeFailed bool
	err        error
}

func (r *run) startCopies(ctx context.Context) *copies {
	ctx, cancel := context.WithCancel(ctx)
	var workers sync.WaitGroup
	n := len(r.move.Volumes)
	c := &copies{running: n, results: make(chan copyResult, n), changed: make(chan struct{}, 1), progress: make([]Progress, n)}
	c.stop = func() {
		cancel()
		workers.Wait()
	}

	for i, v := range r.move.Volumes {
		step := r.stepOf(v)
		workers.Go(func() {
			var result copyResult
			manifest, err := object.MirroredClaimManifest(newClaim(step.GetNamespace(), v))
			if err == nil {
				result.notes, result.nodeFailed, err = r.cfg.API.CopyIn(ctx, step, manifest, func(p Progress) { c.set(i, p) })
			}
			result.err = err
			c.results <- result
		})
	}
	return c
}

func (c *copies) set(i int, p Progress) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.progress[i] = p
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

// sum returns the progress of all copies together.
func (c *copies) sum() Progress {
	c.mu.Lock()
	defer c.mu.Unlock()

	all := Progress{CaughtUp: true}
	for _, p := range c.progress {
		if p.CaughtUp {
			p.Read = p.Total
		}
		all = Progress{Read: all.Read + p.Read, Total: all.Total + p.Total, CaughtUp: all.CaughtUp && p.CaughtUp}
	}
	return all
}

func (c *copies) allCaughtUp() bool { return c.sum().CaughtUp }

// await reports the progress until done is true, all copies have ended, or one has failed.
func (r *run) await(c *copies, done func() bool) error {
	var paths []string
	for _, v := range r.move.Volumes {
		paths = append(paths, v.Path)
	}
	summary := "copying " + strings.Join(paths, ", ")
	if r.move.Phase == inplace.Copying {
		summary = "completing the copy of " + strings.Join(paths, ", ")
	}

	for c.running > 0 && !done() {
		r.report(summary, "")
		all := c.sum()
		r.reportCopy(summary, all.Read, all.Total)

		select {
		case <-c.changed:
		case result := <-c.results:
			c.running--
			r.notes = append(r.notes, result.notes...)
			r.nodeFailed = result.nodeFailed
			if result.err != nil {
				return result.err
			}
			if r.move.Phase != inplace.Copying {
				return errors.New("the node has ended a copy before its services were stopped")
			}
		}
	}
	return nil
}
