package deployment

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// planStep sets the next step. The proven revision gets no new Pod that a rollback would not start.
func (e *rollout) planStep() error {
	e.step = e.strategy.Plan(e.pods, time.Now())
	if e.step.restore == 0 || e.proven == nil || e.current == nil {
		return nil
	}

	hazard, err := e.hazardOf(e.proven, e.healthOf(e.current).failure)
	if hazard == "" {
		return err
	}
	e.proven = nil
	e.sortPods(e.without)
	e.step = e.strategy.Plan(e.pods, time.Now())
	return nil
}

// hazardOf returns why fallback must not start in place of the current revision, which has the given
// failure. Both arguments may be nil.
func (e *rollout) hazardOf(fallback *revision, failure *object.RevisionFailure) (string, error) {
	if fallback == nil {
		return e.inheritedHazard(), nil
	}

	rollback := workload.Rollback{Workload: e.d, Pods: func(rev *object.Revision) []*cache.Pod {
		return e.Cache.ByOwner[string(rev.UID)].Sorted()
	}}
	var err error
	rollback.Fallback, err = e.read(fallback)
	if err != nil {
		return "", err
	}

	between := slices.DeleteFunc(slices.Clone(e.revisions), func(rev *revision) bool { return rev == e.current || rev.number <= fallback.number })
	for _, rev := range append(between, e.current) {
		full, err := e.read(rev)
		if err != nil {
			return "", err
		}
		if rev == e.current {
			full.Status.Failure = failure
		}
		rollback.Later = append(rollback.Later, full)
	}
	return rollback.Hazard(e.Store)
}

// inheritedHazard returns the hazard that has left the current revision without a fallback, or "".
func (e *rollout) inheritedHazard() string {
	for _, rev := range slices.Backward(e.revisions) {
		health := e.healthOf(rev)
		switch {
		case rev == e.current && health.healthy == nil:
		case health.healthy != nil:
			return ""
		case health.failure != nil && health.failure.Hazard != "":
			return health.failure.Hazard
		}
	}
	return ""
}

// forgetFallbacks keeps the other revisions from starting again by themselves, because they were healthy
// on other data. Beside a canary, the user has chosen to run both versions.
func (e *rollout) forgetFallbacks() {
	if e.base != nil {
		return
	}

	for _, rev := range e.revisions {
		health := e.healthOf(rev)
		if rev != e.current && health.healthy != nil {
			health.healthy = nil
			e.setHealth(rev, health)
		}
	}
	e.chooseBase()
	e.sortPods(e.without)
}

// forgetHealthInRestore leaves a Deployment without fallbacks while a restore replaces its data. If the backup's
// version then fails, the version that the user has left must not start on that data.
func (e *rollout) forgetHealthInRestore() {
	if backup.StoppedReplicas(e.d, object.KindOf(e.d).Scale) == 0 {
		return
	}

	for _, rev := range e.revisions {
		if health := e.healthOf(rev); health.healthy != nil {
			health.healthy = nil
			e.setHealth(rev, health)
		}
	}
}
