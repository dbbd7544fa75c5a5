package deployment

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
)

// firstSettleTime replaces the default settle time for the first Pods of a new revision that is
// replacing a healthy revision. No old Pod is removed until the new Pods have stayed ready this
// long.
const firstSettleTime = 3 * time.Second

// available reports whether p has been ready for long enough. If not, it also returns the remaining
// time, which is 0 if p is not ready at all.
func (w *strategy) available(p *cache.Pod, now time.Time) (bool, time.Duration) {
	need := w.minReady
	if !p.Probed {
		need = max(need, w.settleTime)
	}
	switch left := need - now.Sub(p.Since); {
	case !p.Ready:
		return false, 0
	case need > 0 && left > 0:
		return false, left
	}
	return true, 0
}

// settleTime returns how long a Pod without probes must run to count as available.
func (e *rollout) settleTime(now time.Time) time.Duration {
	settled := func(p *cache.Pod) bool { return p.Active() && p.Ready && now.Sub(p.Since) >= firstSettleTime }
	if e.isProgressing() && e.lastHealthy() != nil && !slices.ContainsFunc(e.pods.current, settled) {
		return firstSettleTime
	}
	return object.SettleTime
}
