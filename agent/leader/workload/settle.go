package workload

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
)

// TrialSettleTime replaces the default settle time while a new revision is replacing a healthy
// revision, so that a version that exits immediately does not get past its first Pod.
const TrialSettleTime = 3 * time.Second

// A Reporting function returns since when a node has been able to report the status of its Pods, or
// false if it cannot report now. A nil function means that every status is current.
type Reporting func(node string) (since time.Time, ok bool)

// UntilSettled returns how much longer a ready Pod must stay ready to have been ready for need. The
// result is not positive if the Pod has settled.
//
// A Pod that has exited still appears to be ready while its node's agent is down or there is no
// leader. If its revision is unproven, the node must therefore also have had time to report an exit.
func (reporting Reporting) UntilSettled(p *cache.Pod, need time.Duration, unproven bool, now time.Time) time.Duration {
	if need <= 0 {
		return 0
	}

	left := need - now.Sub(p.Since)
	if !unproven || reporting == nil {
		return left
	}

	since, ok := reporting(p.Node)
	if !ok {
		since = now
	}
	return max(left, TrialSettleTime-now.Sub(since))
}
