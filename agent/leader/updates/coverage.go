package updates

import (
	"context"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

// minCoverageInterval is the first delay between two examinations after a release. It doubles up to
// maxSleep, because a program connects to its neighbors soon after its start.
const minCoverageInterval = 5 * time.Second

// A coverageTimer spaces the examinations of a project.
type coverageTimer struct {
	release  int64
	policy   uint64 // the version of its row
	interval time.Duration
	due      time.Time
}

// refreshCoverage updates the coverage in a project's state if that is due. It returns the delay until
// the next time.
func (w *worker) refreshCoverage(ctx context.Context, p *project) time.Duration {
	h := p.History
	busy := h.Run.Active() || h.Undo != nil || h.Trial.Active()
	if busy || p.Invalid != "" {
		return maxSleep
	}

	var number int64
	if head := h.Head(); head != nil {
		number = head.Number
	}
	if w.coverage.release != number || w.coverage.policy != p.policy.Version {
		w.coverage = coverageTimer{release: number, policy: p.policy.Version}
	}
	if wait := time.Until(w.coverage.due); wait > 0 {
		return wait
	}
	w.coverage.interval = min(max(2*w.coverage.interval, minCoverageInterval), maxSleep)
	w.coverage.due = time.Now().Add(w.coverage.interval)

	next, err := w.releases.Coverage(ctx, w.namespace, p.trial.Options())
	if err != nil {
		w.term.Log.Warn("cannot describe the updates of a project", "namespace", w.namespace, "err", err)
		return w.coverage.interval
	}
	if next != nil {
		next.Release = number
		keepNeighbors(next, p.state.Coverage)
	}
	p.state.Coverage = next
	return w.coverage.interval
}

// maxNeighbors limits the size of the stored state.
const maxNeighbors = 32

// keepNeighbors adds the neighbors that were seen earlier in the same release, because many programs
// connect only now and then. earlier may be nil.
func keepNeighbors(next, earlier *release.Coverage) {
	all := next.Neighbors
	if earlier != nil && earlier.Release == next.Release {
		all = slices.Concat(all, earlier.Neighbors)
	}

	slices.Sort(all)
	all = slices.Compact(all)
	next.Neighbors = all[:min(len(all), maxNeighbors)]
}
