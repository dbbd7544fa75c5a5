package workload

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
)

const (
	// TrialPeriod is how long a revision is watched for failures after all its Pods became
	// available.
	TrialPeriod = 5 * time.Minute
	// confirmDelay is how long a revision on trial must be failing before it fails. A program can
	// exit twice before the leader detects the outage that causes the exits.
	confirmDelay = 3 * time.Second
	// recoveryGrace is how long an outage is assumed to last after the other Pods are ready. A
	// database without a probe is ready while it still replays its log.
	recoveryGrace = time.Minute
)

// A Trial describes a revision that became healthy less than TrialPeriod ago.
type Trial struct {
	Revision  string    // UID
	HealthyAt time.Time // on this agent's clock
	Pods      []*cache.Pod
	// Owns reports whether a Pod belongs to any revision of the same workload.
	Owns func(*cache.Pod) bool
	// Failing returns a Pod that fails the revision if only the given Pods count, or nil.
	Failing func([]*cache.Pod) *cache.Pod
}

// Trials records since when each revision on trial has been failing, by UID.
type Trials map[string]time.Time

// Check returns the Pod that fails a revision on trial, or nil. If recheck is positive, the caller
// must check again after that delay. The caller holds the cache's lock.
//
// A program often exits while its database fails over. A rollback would not help, and would start
// the old code on migrated data, so such exits do not count.
func (f Trials) Check(c *cache.Cache, t Trial) (failing *cache.Pod, recheck time.Duration) {
	failing = t.Failing(t.Pods)
	if failing != nil {
		failing = t.Failing(t.unexcused(c))
	}
	if failing == nil {
		delete(f, t.Revision)
		return nil, 0
	}

	if f[t.Revision].IsZero() {
		f[t.Revision] = time.Now()
	}
	if left := confirmDelay - time.Since(f[t.Revision]); left > 0 {
		return nil, left
	}
	return failing, 0
}

// unexcused returns the Pods whose failures no outage explains. After an outage, those are the Pods
// in which a container has started and exited since the recovery. The leader cannot know what a
// program depends on, so the recovery includes the Pods of all other workloads except Jobs.
func (t Trial) unexcused(c *cache.Cache) []*cache.Pod {
	// An earlier outage matters too, because a rollback during an outage restarts the trial of its
	// target.
	horizon := t.HealthyAt.Add(-TrialPeriod)
	if c.LastOutage.Before(horizon) {
		return t.Pods
	}

	recovered := c.LastOutage
	for _, p := range c.Pods {
		owner, _ := object.KindNamed(p.OwnerKind)
		if t.Owns(p) || p.Finished() || owner.Pods.Serve == kind.No {
			continue
		}
		if !p.Ready && (p.Since.After(horizon) || p.CreatedAt.After(horizon)) {
			return nil
		}
		if p.Ready && p.Since.After(recovered) {
			recovered = p.Since
		}
	}

	end := recovered.Add(recoveryGrace)
	return slices.DeleteFunc(slices.Clone(t.Pods), func(p *cache.Pod) bool { return !p.ExitedRun.After(end) })
}
