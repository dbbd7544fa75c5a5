package deployment

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
)

// conditions says how the Deployment is, and with what comes first of all that is
// wrong. It answers whether the rollout has got on, and when that changes by time alone, 0
// for never.
func (e *rollout) conditions(s *appsv1.DeploymentStatus) (moved bool, again time.Duration) {
	available := appsv1.DeploymentCondition{
		Type: appsv1.DeploymentAvailable, Status: corev1.ConditionTrue, Reason: reasonAvailable,
		Message: "enough replicas are available",
	}
	least := max(0, e.strategy.replicas-e.strategy.unavailable)
	if e.strategy.recreate { // which may stop all of them, and calls for all of them
		least = e.strategy.replicas
	}
	if int(s.AvailableReplicas) < least {
		available.Status, available.Reason = corev1.ConditionFalse, reasonUnavailable
		available.Message = fmt.Sprintf("at least %d must be: %s", least, e.progressText(s))
	}
	e.condition(s, available, false)
	c, moved, again := e.progress(s)
	c.Type = appsv1.DeploymentProgressing
	e.condition(s, c, moved)
	return moved, again
}

// progress is the condition that tells of the rollout.
func (e *rollout) progress(s *appsv1.DeploymentStatus) (c appsv1.DeploymentCondition, moved bool, again time.Duration) {
	say := func(status corev1.ConditionStatus, reason, message string, args ...any) appsv1.DeploymentCondition {
		return appsv1.DeploymentCondition{Status: status, Reason: reason, Message: fmt.Sprintf(message, args...)}
	}
	have := ConditionOf(s.Conditions, appsv1.DeploymentProgressing)
	switch {
	case e.rollback.By == object.ByRollback && (e.isComplete(s) || have != nil && have.Reason == object.ReasonRolledBack && e.failure == nil):
		did := fmt.Sprintf("%s was rolled back to revision %d", e.failedText(), e.current.number)
		if have == nil || have.Reason != object.ReasonRolledBack {
			e.out.AddEvent(e.out.About, corev1.EventTypeNormal, object.ReasonRolledBack, "%s", did)
		}
		return say(corev1.ConditionFalse, object.ReasonRolledBack, "%s: %s", did, e.failureText()), false, 0
	case e.strategy.paused:
		return say(corev1.ConditionUnknown, object.ReasonPaused, "the rollout is paused"), false, 0
	case e.rollback.By == object.ByRollback:
		return say(corev1.ConditionFalse, object.ReasonRollingBack, "%s is rolled back to revision %d: %s", e.failedText(), e.current.number, e.failureText()), false, 0
	case e.strategy.canary > 0 && e.canaryReady(s):
		return say(corev1.ConditionTrue, object.ReasonCanary, "%d of %d are of revision %d and available, and wait to be promoted", s.UpdatedReplicas, e.strategy.replicas, e.number), false, 0
	case e.isComplete(s):
		return say(corev1.ConditionTrue, object.ReasonComplete, "all replicas are of the newest revision and available"), false, 0
	case e.failure != nil && !e.failure.late:
		return say(corev1.ConditionFalse, object.ReasonRevFailed, "%d of %d available; %s; %s",
			s.AvailableReplicas, e.strategy.replicas, tellFailure(e.healthOf(e.current).failure), e.noRollbackText()), false, 0
	}
	moved = e.hasProgressed(s)
	if !e.isProgressing() { // it got well once: what is missing now is no rollout's
		return say(corev1.ConditionTrue, ReasonProgress, "%s", e.progressText(s)), moved, 0
	}
	left := e.progressDeadline()
	idle, _ := e.sinceProgress()
	if excuse := e.blockedBy(); excuse != "" {
		half := max(left/2, time.Second) // the deadline is put off long before it is exceeded
		moved = moved || idle >= half
		return say(corev1.ConditionTrue, ReasonProgress, "%s; %s", e.progressText(s), excuse), moved, half
	}
	switch {
	case moved:
	case have.Reason == object.ReasonTooSlow:
		left = 0 // until it moves
	default:
		left -= idle
	}
	if left <= 0 {
		return say(corev1.ConditionFalse, object.ReasonTooSlow, "no progress for %s: %s", e.progressDeadline(), e.progressText(s)), false, 0
	}
	return say(corev1.ConditionTrue, ReasonProgress, "%s", e.progressText(s)), moved, left + time.Second
}

// blockedBy says why a rollout does not get on by no fault of its revision: the old Pods
// may not go yet, or no node would take another of these either. It is empty where a
// Pod that has a node is not well.
func (e *rollout) blockedBy() string {
	var waiting *cache.Pod
	for _, p := range e.pods.current {
		switch {
		case !p.Active():
		case p.Node == "":
			waiting = p
		case !p.Ready:
			return ""
		}
	}
	if waiting == nil || e.pods.holdsQuota != nil {
		return e.held
	}
	if why := e.needsUnavailable(waiting); why != "" {
		return cmp.Or(e.held, why)
	}
	if before := e.lastHealthy(); before != nil && e.Cache.View.Refuse(scheduling.Pod{Shape: e.shapeOf(before), Labels: before.labels}) != nil {
		return cmp.Or(e.held, "there is no room for its predecessor either")
	}
	return ""
}

// isComplete tells whether all replicas are of the current revision and available, and
// nothing else is there.
func (e *rollout) isComplete(s *appsv1.DeploymentStatus) bool {
	want := int32(e.strategy.replicas)
	current := s.UpdatedReplicas
	if e.rollback.By == object.ByRollback {
		current = e.countsOf(e.current.uid).Replicas + int32(e.step.create)
	}
	return s.Replicas == want && current == want && s.AvailableReplicas == want
}

// canaryReady tells whether the canary is all there, and well.
func (e *rollout) canaryReady(s *appsv1.DeploymentStatus) bool {
	return e.current != nil && int(s.UpdatedReplicas) == min(e.strategy.canary, e.strategy.replicas) &&
		e.countsOf(e.current.uid).AvailableReplicas == s.UpdatedReplicas
}

// A stage is how far a rollout has ever come. Pods that come and go do not move it.
type stage struct {
	of                     string    // uid of the Revision
	made, ready, available int32     // Pods of it
	left                   int32     // Pods of others
	at                     time.Time // when it last got on
	written                time.Time // when the Deployment was last written
}

// beyond tells whether a stage is further on than another.
func (a stage) beyond(b stage) bool {
	return a.of != b.of || a.made > b.made || a.ready > b.ready || a.available > b.available || a.left < b.left
}

// reached is the furthest of both.
func (a stage) reached(b stage) stage {
	if a.of == b.of {
		a.made, a.ready, a.available, a.left = max(a.made, b.made), max(a.ready, b.ready), max(a.available, b.available), min(a.left, b.left)
	}
	return a
}

// stage is how far the rollout is, and before how far it has come as far as this
// leader knows.
func (e *rollout) stage(s *appsv1.DeploymentStatus) (now, before stage) {
	if e.current == nil {
		return stage{at: time.Now()}, stage{}
	}
	of, was := e.countsOf(e.current.uid), e.current.status
	made := of.Replicas + int32(e.step.create)
	now = stage{of: e.current.uid, made: made, ready: of.ReadyReplicas, available: of.AvailableReplicas, left: s.Replicas - made, at: time.Now()}
	before = e.stages[e.row.UID]
	if before.of == "" {
		old := e.d.Status
		before = stage{of: e.current.uid, made: was.Replicas, ready: was.ReadyReplicas, available: was.AvailableReplicas, left: old.Replicas - was.Replicas}
	}
	return now, before
}

// hasProgressed tells whether the rollout has got on since the status was last written.
func (e *rollout) hasProgressed(s *appsv1.DeploymentStatus) bool {
	have := ConditionOf(e.d.Status.Conditions, appsv1.DeploymentProgressing)
	if have == nil || have.Reason != ReasonProgress && have.Reason != object.ReasonTooSlow || e.isReapplied() {
		return true // it did not have to until now
	}
	if _, known := e.sinceProgress(); !known && have.Reason == ReasonProgress {
		return true
	}
	now, before := e.stage(s)
	return now.beyond(before)
}

// sinceProgress is how long the rollout has not got on. Of the time before this leader a stamp
// tells, by the clock of another; unless it is from the future, or so old that none can
// have led since.
func (e *rollout) sinceProgress() (d time.Duration, known bool) {
	if s, seen := e.stages[e.row.UID]; seen {
		return time.Since(s.at), true
	}
	if have := ConditionOf(e.d.Status.Conditions, appsv1.DeploymentProgressing); have != nil {
		d = e.now.Sub(have.LastUpdateTime.Time)
	}
	return d, d >= 0 && d < e.progressDeadline()
}

// progressDeadline is how long a rollout may take without getting on.
func (e *rollout) progressDeadline() time.Duration {
	if e.d.Spec.ProgressDeadlineSeconds != nil {
		return time.Duration(*e.d.Spec.ProgressDeadlineSeconds) * time.Second
	}
	return 10 * time.Minute
}

// deadlineExceeded tells whether the rollout has not got on for too long.
func (e *rollout) deadlineExceeded() bool {
	have := ConditionOf(e.d.Status.Conditions, appsv1.DeploymentProgressing)
	idle, _ := e.sinceProgress()
	if have == nil || have.Reason != object.ReasonTooSlow && (have.Reason != ReasonProgress || idle < e.progressDeadline()) {
		return false
	}
	s, _ := e.count()
	return !e.hasProgressed(&s) && !e.isComplete(&s) && (e.strategy.canary == 0 || !e.canaryReady(&s))
}

// markHealthy takes note that the current revision is whole: it can be gone back to.
func (e *rollout) markHealthy(s *appsv1.DeploymentStatus) {
	if e.current == nil || e.strategy.replicas == 0 || e.strategy.canary > 0 || e.failure != nil || e.rollback.By == object.ByRollback || !e.isComplete(s) {
		return
	}
	if m := e.healthOf(e.current); m.healthy == nil {
		now := controller.Stamp(e.now)
		e.setHealth(e.current, revisionHealth{healthy: &now})
	}
}

// failed is the revision that another runs in place of.
func (e *rollout) failed() *revision {
	if e.asked != nil {
		return e.asked
	}
	for i := len(e.revisions) - 1; i >= 0; i-- {
		if rev := e.revisions[i]; rev != e.current && e.healthOf(rev).failure != nil {
			return rev
		}
	}
	return nil
}

func (e *rollout) failedText() string {
	if rev := e.failed(); rev != nil {
		return fmt.Sprintf("revision %d", rev.number)
	}
	return "what is asked for"
}

func (e *rollout) failureText() string {
	if rev := e.failed(); rev != nil {
		return tellFailure(e.healthOf(rev).failure)
	}
	return tellFailure(nil)
}

// noRollbackText says why a revision that has failed is not rolled back.
func (e *rollout) noRollbackText() string {
	return "it is not rolled back, as " + cmp.Or(e.rollbackForbidden(), "no revision before it was ever healthy")
}

// progressText counts what is there, and says what holds up the rest: the one reason that
// matters first.
func (e *rollout) progressText(s *appsv1.DeploymentStatus) string {
	text := fmt.Sprintf("%d of %d available", s.AvailableReplicas, e.strategy.replicas)
	if why := e.goesFirst(); why != "" {
		text += "; " + why
	}
	for _, pods := range [][]*cache.Pod{e.pods.current, e.pods.base, e.pods.old} {
		if p := e.worst(pods); p != nil {
			return text + "; pod " + p.Key.Name + ": " + p.Problem.Text()
		}
	}
	return text
}

// worst picks the Pod that holds up the rollout. One that only waits for an old Pod to go does so
// last.
func (e *rollout) worst(pods []*cache.Pod) *cache.Pod {
	if e.pods.inTheWay != nil || e.pods.holdsQuota != nil {
		placed := slices.DeleteFunc(slices.Clone(pods), func(p *cache.Pod) bool { return p.Node == "" })
		if p := worst(placed); p != nil {
			return p
		}
	}
	return worst(pods)
}

// worst picks the Pod that a person has to hear of first, nil if none has a problem. Of
// those with equally severe problems it is always the same one, so that what is told rests.
func worst(pods []*cache.Pod) *cache.Pod {
	var found *cache.Pod
	for _, p := range pods {
		if p.Problem == nil || p.Deleting {
			continue
		}
		if found == nil || cmp.Or(cmp.Compare(found.Problem.Severity, p.Problem.Severity), p.Key.Compare(found.Key)) < 0 {
			found = p
		}
	}
	return found
}
