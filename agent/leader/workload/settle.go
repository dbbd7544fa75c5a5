package workload

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
)

// TrialSettleTime replaces the default settle time while a new revision is replacing a healthy
// revision, so that a version that exits immediately does not get past its first Pod.
const TrialSettleTime = 3 * time.Second

// UntilSettled returns how much longer a ready Pod must stay ready to have been ready for need. The
// result is not positive if the Pod has settled.
//
// A node cannot report an exit while there is no leader, and its clock may be behind, so the status
// that a new leader inherits can overstate the time. If the Pod's revision is unproven, that leader
// also waits for the node to correct the status.
func UntilSettled(p *cache.Pod, need time.Duration, unproven bool, now time.Time) time.Duration {
	if need <= 0 {
		return 0
	}

	left := need - now.Sub(p.Since)
	if unproven && !p.InheritedAt.IsZero() {
		left = max(left, TrialSettleTime-now.Sub(p.InheritedAt))
	}
	return left
}
