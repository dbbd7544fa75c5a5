package deployment

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
)

// available reports whether p has been ready for long enough. If not, it also returns the remaining
// time, which is 0 if p is not ready at all.
func (w *strategy) available(p *cache.Pod, now time.Time) (bool, time.Duration) {
	if !p.Ready {
		return false, 0
	}

	need := w.minReady
	if !p.Probed {
		need = max(need, w.settleTime)
	}
	if left := w.untilSettled(p, need, now); left > 0 {
		return false, left
	}
	return true, 0
}

// untilSettled returns how much longer p must stay ready to have been ready for need.
func (w *strategy) untilSettled(p *cache.Pod, need time.Duration, now time.Time) time.Duration {
	unproven := w.unproven != "" && p.Owner == w.unproven
	return w.reporting.UntilSettled(p, need, unproven, now)
}

// settleTime returns how long a Pod without probes must run to count as available. Only the
// first Pods of a new revision need the longer time.
func (e *rollout) settleTime(now time.Time) time.Duration {
	settled := func(p *cache.Pod) bool {
		return p.Active() && p.Ready && e.strategy.untilSettled(p, workload.TrialSettleTime, now) <= 0
	}
	if e.isProgressing() && e.lastHealthy() != nil && !slices.ContainsFunc(e.pods.current, settled) {
		return workload.TrialSettleTime
	}
	return object.SettleTime
}

// unprovenRevision returns the UID of the current revision if it is replacing a healthy revision and
// has no available Pod in its stored status. Otherwise, it returns "".
func (e *rollout) unprovenRevision() string {
	if e.current == nil || !e.isProgressing() || e.lastHealthy() == nil || e.current.status.AvailableReplicas > 0 {
		return ""
	}
	return e.current.uid
}
