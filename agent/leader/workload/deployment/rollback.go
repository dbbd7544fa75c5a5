package deployment

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
)

const (
	// steadyPeriod is how long the Pods of a failed revision must stay ready before it is trusted
	// again.
	steadyPeriod = 2 * time.Minute
	// maxRestarts is the number of container restarts at which a new revision fails.
	maxRestarts = 2
)

// A revisionHealth holds the health fields of a Revision's status.
type revisionHealth struct {
	healthy *metav1.Time
	failure *object.RevisionFailure
	failed  int32
}

// A rolloutFailure is the cause of a revision's failure.
type rolloutFailure struct {
	pod      *cache.Pod     // the failing Pod, or nil if no Pod is at fault
	pull     *core.NextPull // the pull that the rollout is waiting for, or nil
	timedOut bool           // the progress deadline was exceeded
}

// chooseRevision selects the revision to run: the one that matches the template, or the rollback
// target.
func (e *rollout) chooseRevision() {
	for _, rev := range e.revisions {
		if rev.hash == e.hash {
			e.requested = rev
		}
	}
	e.current = e.requested
	target := rollbackOf(e.d)
	var named *revision
	for _, rev := range e.revisions {
		if rev.key.Name == target.Revision {
			named = rev
		}
	}
	held := e.strategy.paused || e.requested == nil && e.lacksConfig()
	switch {
	case named != nil && (held || e.isRequested(target.Wanted)):
		e.current = named
		e.rollback = target
	case held && len(e.revisions) > 0:
		e.current = e.revisions[len(e.revisions)-1] // the new template is on hold
	}
	if e.rollback == (object.RollbackTarget{}) {
		delete(e.d.Annotations, object.AnnotationRollbackTarget)
		delete(e.d.Annotations, object.AnnotationRestarted)
	}
	if e.isReapplied() {
		e.resetHealth(e.current)
	}
	e.chooseBase()
}

// isReapplied reports whether the user has requested a revision again that was replaced or rolled
// back earlier. Such a revision becomes the newest revision.
func (e *rollout) isReapplied() bool {
	if e.current == nil || e.strategy.paused || e.rollback.By == object.ByRollback {
		return false
	}
	existing := ConditionOf(e.d.Status.Conditions, appsv1.DeploymentProgressing)
	return e.current.number < e.number ||
		e.current.status.Failure != nil && existing != nil && (existing.Reason == object.ReasonRolledBack || existing.Reason == object.ReasonRollingBack)
}

// isRequested reports whether hash identifies the requested revision. Another build of skein may
// have computed the hash differently, so hash is also compared with the hash in the Revision's
// name.
func (e *rollout) isRequested(hash string) bool {
	return hash == e.hash || e.requested != nil && e.requested.key.Name == object.RevisionName(e.d.Name, hash)
}

// chooseBase selects the base revision, which runs alongside a canary or a paused rollout. The base
// is the last healthy revision, so there is no base until a revision has been healthy. In a rollout
// that is neither a canary nor paused, the last healthy revision becomes the proven revision
// instead.
func (e *rollout) chooseBase() {
	e.base = nil
	e.proven = nil
	e.strategy.canary = 0
	if !e.isProgressing() || e.strategy.recreate || core.Exclusive(e.d.Spec.Template.Annotations) {
		return
	}
	if !e.strategy.paused {
		n, err := strconv.Atoi(e.d.Annotations[object.AnnotationCanary])
		promoted := e.d.Annotations[object.AnnotationPromoted]
		if err != nil || n <= 0 || e.isRequested(promoted) || promoted != "" && promoted == e.exact {
			e.proven = e.lastHealthy()
			return
		}
		e.strategy.canary = n
	}

	e.base = e.lastHealthy()
	if e.base == nil {
		e.strategy.canary = 0
	}
}

// isProgressing reports whether the current revision has yet to become healthy.
func (e *rollout) isProgressing() bool {
	return e.rollback.By != object.ByRollback && (e.current == nil || e.healthOf(e.current).healthy == nil)
}

func rollbackOf(d *appsv1.Deployment) (out object.RollbackTarget) {
	if text := d.Annotations[object.AnnotationRollbackTarget]; text != "" {
		_ = json.Unmarshal([]byte(text), &out) // a malformed annotation is ignored
	}
	return out
}

func (e *rollout) healthOf(rev *revision) revisionHealth {
	if m, ok := e.health[rev.uid]; ok {
		return m
	}
	return revisionHealth{rev.status.Healthy, rev.status.Failure, rev.status.Failed}
}

func (e *rollout) setHealth(rev *revision, m revisionHealth) {
	if e.health == nil {
		e.health = map[string]revisionHealth{}
	}
	e.health[rev.uid] = m
}

// lastHealthy returns the rollback candidate: the newest revision, other than the current one, that
// has ever been healthy. It returns nil if there is none.
func (e *rollout) lastHealthy() *revision {
	for i := len(e.revisions) - 1; i >= 0; i-- {
		if rev := e.revisions[i]; rev != e.current && e.healthOf(rev).healthy != nil {
			return rev
		}
	}
	return nil
}

// resetHealth clears the health of a reapplied revision so that the revision is evaluated again. If
// no newer revision has been healthy, rev keeps its healthy timestamp.
func (e *rollout) resetHealth(rev *revision) {
	m := e.healthOf(rev)
	if last := e.lastHealthy(); last != nil && last.number > rev.number {
		m.healthy = nil
	}
	m.failure = nil
	m.failed = 0
	e.setHealth(rev, m)
}

// failingPod returns the Pod that causes the revision with the given number to fail, or nil. Until
// the revision has been healthy, one crash-looping Pod or two failed Pods are enough. Once it has
// been healthy, the number of failing Pods must exceed the number of Pods that may be unavailable.
// Restarts of a Pod that has been ready for steadyPeriod are ignored.
func (w strategy) failingPod(pods []*cache.Pod, number int64, m revisionHealth, now time.Time) *cache.Pod {
	allowed := 0
	wasHealthy := m.healthy != nil
	failed := int(m.failed)
	if wasHealthy {
		allowed = max(0, min(w.unavailable, w.replicas-1))
	}
	var found *cache.Pod
	bad := 0
	for _, p := range pods {
		if p.Deleting || p.Number != number {
			continue
		}
		crashing := p.Restarts >= maxRestarts && !(p.Ready && now.Sub(p.Since) >= steadyPeriod)
		if p.Phase == corev1.PodFailed && !wasHealthy {
			failed++
			crashing = crashing || failed >= maxRestarts
		}
		if !crashing && (p.Problem == nil || p.Problem.Severity != core.Fatal) {
			continue
		}
		bad++
		if found == nil || cmp.Or(cmp.Compare(found.Restarts, p.Restarts), p.Key.Compare(found.Key)) < 0 {
			found = p
		}
	}
	if bad <= allowed {
		return nil
	}
	return found
}

// failingPod returns the Pod that causes the current revision to fail, or nil. m is the revision's
// health.
func (e *rollout) failingPod(m revisionHealth) (found *cache.Pod) {
	failing := func(pods []*cache.Pod) *cache.Pod {
		return e.strategy.failingPod(pods, e.current.number, m, time.Now())
	}
	if m.healthy == nil {
		return cmp.Or(failing(e.podsOnTrial()), e.unhealthyPod())
	}

	found, e.recheck = e.trials.Check(e.Cache, workload.Trial{
		Revision: e.current.uid, HealthyAt: e.current.healthyAt, Pods: e.podsOnTrial(), Failing: failing,
		Owns: func(p *cache.Pod) bool { return e.byParent[e.row.UID][p.Owner] != nil },
	})
	return found
}

// unhealthyPod returns an unhealthy Pod of the current revision if the Compose service has
// "failure_action: rollback", or nil. Other services have until the progress deadline, because a
// program may migrate its data for longer than its health check allows.
func (e *rollout) unhealthyPod() (found *cache.Pod) {
	if e.d.Annotations[object.AnnotationFailureAction] != object.FailureActionRollback {
		return nil
	}

	for _, p := range e.podsOnTrial() {
		if !p.Unhealthy || p.Deleting || p.Number != e.current.number {
			continue
		}
		if found == nil || p.Key.Compare(found.Key) < 0 {
			found = p
		}
	}
	return found
}

// countFailedPod counts a failed Pod of the current revision that is being removed.
func (e *rollout) countFailedPod(p *cache.Pod) {
	if p.Phase != corev1.PodFailed || e.current == nil || p.Owner != e.current.uid || p.Number != e.current.number || !e.isProgressing() {
		return
	}
	m := e.healthOf(e.current)
	m.failed++
	e.setHealth(e.current, m)
}

// detectFailure checks whether the current revision is failing. If so, it rolls back to the last
// healthy revision, provided that such a revision exists and rollback is enabled. The rollback
// target can itself fail later if it was still in its trial period.
func (e *rollout) detectFailure() error {
	if e.current == nil || e.strategy.paused || e.undoing || e.isReapplied() || e.current == e.adopts {
		return nil
	}
	m := e.healthOf(e.current)
	if m.healthy != nil && time.Since(e.current.healthyAt) >= workload.TrialPeriod {
		return nil
	}
	// The Pods may crash until their tool has done something else, such as a migration. As in
	// Kubernetes, only the deadline applies to them.
	deadlineOnly := apps.FollowsKubernetes(e.d) && !apps.RollsBack(e.d)
	if p := e.failingPod(m); p != nil && !deadlineOnly {
		e.failure = &rolloutFailure{pod: p}
	} else if pull := workload.RejectedPull(e.allPods(), e.targetName()); pull != nil && m.healthy == nil && !deadlineOnly {
		e.failure = &rolloutFailure{pull: pull}
	} else if m.healthy == nil && e.deadlineExceeded() {
		e.failure = &rolloutFailure{timedOut: true, pull: e.pendingPull()}
		if e.failure.pull == nil {
			e.failure.pod = e.worst(e.pods.current)
		}
	}
	if e.failure == nil {
		return nil
	}
	judged, err := object.ReleaseJudges(e.Store, e.d)
	if judged || err != nil {
		e.failure = nil
		return err
	}

	fallback := e.lastHealthy()
	if e.rollbackForbidden() != "" {
		fallback = nil
	}
	if fallback == nil && e.rollback.By == object.ByRollback {
		e.failure = nil // there is no better revision
		return nil
	}
	failed := e.current
	knownHazard := m.failure != nil && m.failure.Hazard != ""
	if knownHazard {
		fallback = nil
	}
	if m.failure == nil || fallback != nil {
		failure, err := e.newFailure(e.failure)
		if err != nil {
			return err
		}
		failure.Hazard, err = e.hazardOf(fallback, failure)
		if err != nil {
			return err
		}
		if failure.Hazard != "" {
			e.forgetFallbacks()
			fallback = nil
		}
		m.failure = failure
		inPod := "" // the condition has the details
		if failure.Pod != "" {
			inPod = " in pod " + failure.Pod
		}
		e.out.AddEvent(e.out.About, corev1.EventTypeWarning, "RevisionFailed", "revision %d failed: %s%s", failed.number, failure.Reason, inPod)
	}
	m.healthy = nil
	e.setHealth(failed, m)
	if fallback == nil {
		e.strategy.failing = !e.failure.timedOut
		return nil
	}
	return e.rollBack(failed, fallback)
}

// rollbackForbidden returns the reason why automatic rollback is disabled, or "" if it is enabled.
func (e *rollout) rollbackForbidden() string {
	switch {
	case apps.RollsBack(e.d):
		return ""
	case e.d.Annotations[object.AnnotationRollback] == object.RollbackManual:
		return object.AnnotationRollback + " is " + object.RollbackManual
	case apps.Operated(e.d):
		return "it is an operator or is managed by one"
	}
	return "its template was written through the Kubernetes API"
}

// rollBack runs the fallback revision in place of the failed revision. If the fallback is still in
// its trial period, the period restarts.
func (e *rollout) rollBack(failed, fallback *revision) error {
	if time.Since(fallback.healthyAt) < workload.TrialPeriod {
		now := controller.Stamp(e.now)
		e.setHealth(fallback, revisionHealth{healthy: &now})
	}
	e.rollback = object.RollbackTarget{Wanted: e.hash, Revision: fallback.key.Name, By: object.ByRollback}
	text, err := json.Marshal(e.rollback)
	if err != nil {
		return fmt.Errorf("encode rollback target: %w", err)
	}
	if e.d.Annotations == nil {
		e.d.Annotations = map[string]string{}
	}
	e.d.Annotations[object.AnnotationRollbackTarget] = string(text)
	e.out.AddEvent(e.out.About, corev1.EventTypeWarning, object.ReasonRollingBack, "rolling back from revision %d to revision %d", failed.number, fallback.number)
	e.current = fallback
	e.strategy.replaceReason = fmt.Sprintf("revision %d failed", failed.number)
	e.chooseBase()
	e.sortPods(e.without)
	return nil
}
