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
	unproven := w.unproven != "" && p.Owner == w.unproven
	if left := workload.UntilSettled(p, need, unproven, now); left > 0 {
		return false, left
	}
	return true, 0
}

// settleTime returns how long a Pod without probes must run to count as available. Only the
// first Pods of a new revision need the longer time.
func (e *rollout) settleTime(now time.Time) time.Duration {
	settled := func(p *cache.Pod) bool {
		return p.Active() && p.Ready && now.Sub(p.Since) >= workload.TrialSettleTime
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
