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
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
)

// conditions sets the Deployment's conditions. Each condition's message names the most important
// problem. progressed is true if the rollout made progress. requeueAfter is the delay after which
// the conditions will change even if nothing else happens, or 0 if they will not.
func (e *rollout) conditions(s *appsv1.DeploymentStatus) (progressed bool, requeueAfter time.Duration) {
	e.setAvailable(s)
	c, progressed, requeueAfter := e.progress(s)
	c.Type = appsv1.DeploymentProgressing
	e.setCondition(s, c, progressed)
	return progressed, requeueAfter
}

// setAvailable sets the Available condition.
func (e *rollout) setAvailable(s *appsv1.DeploymentStatus) {
	available := appsv1.DeploymentCondition{
		Type: appsv1.DeploymentAvailable, Status: corev1.ConditionTrue, Reason: reasonAvailable,
		Message: "minimum number of replicas is available",
	}
	minAvailable := max(0, e.strategy.replicas-e.strategy.unavailable)
	if e.strategy.recreate { // Recreate may stop all replicas, but Available still requires all of them
		minAvailable = e.strategy.replicas
	}
	if int(s.AvailableReplicas) < minAvailable {
		available.Status = corev1.ConditionFalse
		available.Reason = reasonUnavailable
		available.Message = fmt.Sprintf("fewer replicas are available than the minimum of %d: %s", minAvailable, e.progressText(s))
	}
	e.setCondition(s, available, false)
}

// progress returns the Progressing condition.
func (e *rollout) progress(s *appsv1.DeploymentStatus) (c appsv1.DeploymentCondition, progressed bool, requeueAfter time.Duration) {
	newCondition := func(status corev1.ConditionStatus, reason, message string, args ...any) appsv1.DeploymentCondition {
		return appsv1.DeploymentCondition{Status: status, Reason: reason, Message: fmt.Sprintf(message, args...)}
	}
	existing := ConditionOf(s.Conditions, appsv1.DeploymentProgressing)
	switch {
	case e.rollback.By == object.ByRollback && (e.isComplete(s) || existing != nil && existing.Reason == object.ReasonRolledBack && e.failure == nil):
		summary := fmt.Sprintf("%s was rolled back to revision %d", e.failedText(), e.current.number)
		if existing == nil || existing.Reason != object.ReasonRolledBack {
			e.out.AddEvent(e.out.About, corev1.EventTypeNormal, object.ReasonRolledBack, "%s", summary)
		}
		return newCondition(corev1.ConditionFalse, object.ReasonRolledBack, "%s: %s", summary, e.failureText()), false, 0
	case e.strategy.paused:
		return newCondition(corev1.ConditionUnknown, object.ReasonPaused, "the rollout is paused"), false, 0
	case e.rollback.By == object.ByRollback:
		return newCondition(corev1.ConditionFalse, object.ReasonRollingBack, "%s is being rolled back to revision %d: %s", e.failedText(), e.current.number, e.failureText()), false, 0
	case e.strategy.canary > 0 && e.canaryReady(s):
		return newCondition(corev1.ConditionTrue, object.ReasonCanary, "%d of %d replicas are available at revision %d, waiting for promotion", s.UpdatedReplicas, e.strategy.replicas, e.number), false, 0
	case e.isComplete(s):
		return newCondition(corev1.ConditionTrue, object.ReasonComplete, "all replicas are up to date and available"), false, 0
	case e.failure != nil && !e.failure.timedOut:
		return newCondition(corev1.ConditionFalse, object.ReasonRevFailed, "%d of %d available; %s; %s",
			s.AvailableReplicas, e.strategy.replicas, workload.DescribeFailure(e.healthOf(e.current).failure), e.noRollbackText()), false, 0
	}
	progressed = e.hasProgressed(s)
	if !e.isProgressing() { // the revision has been healthy, so missing Pods do not fail the rollout
		return newCondition(corev1.ConditionTrue, ReasonProgress, "%s", e.progressText(s)), progressed, 0
	}
	left := e.progressDeadline()
	idle, _ := e.sinceProgress()
	if blocker := e.blockedBy(); blocker != "" {
		half := max(left/2, time.Second) // extend the deadline well before it expires
		progressed = progressed || idle >= half
		return newCondition(corev1.ConditionTrue, ReasonProgress, "%s; %s", e.progressText(s), blocker), progressed, half
	}
	switch {
	case progressed:
	case existing.Reason == object.ReasonProgressDeadline:
		left = 0 // the deadline stays exceeded until there is progress
	default:
		left -= idle
	}
	if left <= 0 {
		return newCondition(corev1.ConditionFalse, object.ReasonProgressDeadline, "no progress for %s: %s", e.progressDeadline(), e.progressText(s)), false, 0
	}
	return newCondition(corev1.ConditionTrue, ReasonProgress, "%s", e.progressText(s)), progressed, left + time.Second
}

// blockedBy returns the reason why a rollout is stalled if the new revision is not the cause. That
// is the case if the old Pods cannot be removed yet, or if an additional Pod of the previous
// revision would not fit on any node either. It returns "" if a scheduled Pod of the new revision
// is not ready, or if the new revision's images are not pulled yet.
func (e *rollout) blockedBy() string {
	if e.pendingPull() != nil {
		return ""
	}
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
		return cmp.Or(e.held, "the previous revision would not fit either")
	}
	return ""
}

// isComplete reports whether all replicas are available at the current revision and no other Pods
// remain.
func (e *rollout) isComplete(s *appsv1.DeploymentStatus) bool {
	want := int32(e.strategy.replicas)
	current := s.UpdatedReplicas
	if e.rollback.By == object.ByRollback {
		current = e.countsOf(e.current.uid).Replicas + int32(e.step.create)
	}
	return s.Replicas == want && current == want && s.AvailableReplicas == want
}

// canaryReady reports whether all canary Pods exist and are available.
func (e *rollout) canaryReady(s *appsv1.DeploymentStatus) bool {
	return e.current != nil && int(s.UpdatedReplicas) == min(e.strategy.canary, e.strategy.replicas) &&
		e.countsOf(e.current.uid).AvailableReplicas == s.UpdatedReplicas
}

// stage is the high-water mark of a rollout's progress. Pods that alternate between ready and
// unready do not advance it.
type stage struct {
	revision                  string    // UID of the Revision
	created, ready, available int32     // Pods of that Revision
	remaining                 int32     // Pods of other Revisions
	at                        time.Time // time of the last progress
	written                   time.Time // when the Deployment was last written
	// awaitsPromotion means that no progress was expected. The transaction that replaces the Pods of
	// a lost node ends that state without updating the stage.
	awaitsPromotion bool
}

// beyond reports whether a has progressed past b.
func (a stage) beyond(b stage) bool {
	return a.revision != b.revision || a.created > b.created || a.ready > b.ready || a.available > b.available || a.remaining < b.remaining
}

// reached returns the high-water mark of a and b.
func (a stage) reached(b stage) stage {
	if a.revision == b.revision {
		a.created = max(a.created, b.created)
		a.ready = max(a.ready, b.ready)
		a.available = max(a.available, b.available)
		a.remaining = min(a.remaining, b.remaining)
	}
	return a
}

// stage returns the rollout's current stage and the furthest stage known to this leader.
func (e *rollout) stage(s *appsv1.DeploymentStatus) (cur, before stage) {
	if e.current == nil {
		return stage{at: time.Now()}, stage{}
	}
	revision := e.countsOf(e.current.uid)
	was := e.current.status
	created := revision.Replicas + int32(e.step.create)
	cur = stage{revision: e.current.uid, created: created, ready: revision.ReadyReplicas, available: revision.AvailableReplicas, remaining: s.Replicas - created, at: time.Now()}
	before = e.stages[e.row.UID]
	if before.revision == "" {
		old := e.d.Status
		before = stage{revision: e.current.uid, created: was.Replicas, ready: was.ReadyReplicas, available: was.AvailableReplicas, remaining: old.Replicas - was.Replicas}
	}
	return cur, before
}

// hasProgressed reports whether the rollout has made progress since the status was last written.
func (e *rollout) hasProgressed(s *appsv1.DeploymentStatus) bool {
	existing := ConditionOf(e.d.Status.Conditions, appsv1.DeploymentProgressing)
	if existing == nil || existing.Reason != ReasonProgress && existing.Reason != object.ReasonProgressDeadline || e.isReapplied() {
		return true // no progress was expected until now
	}
	if _, known := e.sinceProgress(); !known && existing.Reason == ReasonProgress {
		return true
	}
	now, before := e.stage(s)
	return now.beyond(before)
}

// sinceProgress returns the time since the rollout last made progress. If this leader has not
// tracked the rollout yet, sinceProgress uses the timestamp of the Progressing condition, which may
// come from another leader's clock. known is false if that timestamp is in the future, or is so old
// that the cluster must have been without a leader.
func (e *rollout) sinceProgress() (d time.Duration, known bool) {
	if s, seen := e.stages[e.row.UID]; seen {
		if s.awaitsPromotion {
			return 0, true
		}
		return time.Since(s.at), true
	}
	if existing := ConditionOf(e.d.Status.Conditions, appsv1.DeploymentProgressing); existing != nil {
		d = e.now.Sub(existing.LastUpdateTime.Time)
	}
	return d, d >= 0 && d < e.progressDeadline()
}

// progressDeadline returns how long a rollout may go without progress.
func (e *rollout) progressDeadline() time.Duration {
	if e.d.Spec.ProgressDeadlineSeconds != nil {
		return time.Duration(*e.d.Spec.ProgressDeadlineSeconds) * time.Second
	}
	return 10 * time.Minute
}

// deadlineExceeded reports whether the rollout has exceeded its progress deadline.
func (e *rollout) deadlineExceeded() bool {
	existing := ConditionOf(e.d.Status.Conditions, appsv1.DeploymentProgressing)
	idle, _ := e.sinceProgress()
	if existing == nil || existing.Reason != object.ReasonProgressDeadline && (existing.Reason != ReasonProgress || idle < e.progressDeadline()) {
		return false
	}
	s, _ := e.count()
	return !e.hasProgressed(&s) && !e.isComplete(&s) && (e.strategy.canary == 0 || !e.canaryReady(&s))
}

// markHealthy marks the current revision as healthy once it is fully rolled out. A healthy revision
// is a valid rollback target.
func (e *rollout) markHealthy(s *appsv1.DeploymentStatus) {
	if e.current == nil || e.strategy.replicas == 0 || e.strategy.canary > 0 || e.failure != nil || e.rollback.By == object.ByRollback || !e.isComplete(s) {
		return
	}
	if m := e.healthOf(e.current); m.healthy == nil {
		now := controller.Stamp(e.now)
		e.setHealth(e.current, revisionHealth{healthy: &now})
	}
}

// failed returns the revision that was rolled back.
func (e *rollout) failed() *revision {
	if e.requested != nil {
		return e.requested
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
	return "the requested revision"
}

func (e *rollout) failureText() string {
	if rev := e.failed(); rev != nil {
		return workload.DescribeFailure(e.healthOf(rev).failure)
	}
	return workload.DescribeFailure(nil)
}

// noRollbackText explains why a failed revision is not rolled back.
func (e *rollout) noRollbackText() string {
	hazard := ""
	if failure := e.healthOf(e.current).failure; failure != nil {
		hazard = failure.Hazard
	}
	return "not rolled back because " + cmp.Or(e.rollbackForbidden(), hazard, "no earlier revision is known to be healthy")
}

// progressText returns a message with the number of available Pods and the main reason why the
// other Pods are unavailable.
func (e *rollout) progressText(s *appsv1.DeploymentStatus) string {
	text := fmt.Sprintf("%d of %d available", s.AvailableReplicas, e.strategy.replicas)
	if why := cmp.Or(e.out.Admission.Refusal, e.quotaReason()); why != "" {
		text += "; " + why
	}
	if pull := e.pendingPull(); pull != nil {
		return text + "; " + pull.Text()
	}
	for _, pods := range [][]*cache.Pod{e.pods.current, e.pods.base, e.pods.old} {
		if p := e.worst(pods); p != nil {
			return text + "; pod " + p.Key.Name + ": " + p.Problem.Text()
		}
	}
	return text
}

// worst returns the Pod that is blocking the rollout. A Pod that is only waiting for an old Pod to
// exit is returned only if no other Pod has a problem.
func (e *rollout) worst(pods []*cache.Pod) *cache.Pod {
	if e.pods.conflictingPod != nil || e.pods.holdsQuota != nil {
		placed := slices.DeleteFunc(slices.Clone(pods), func(p *cache.Pod) bool { return p.Node == "" })
		if p := worst(placed); p != nil {
			return p
		}
	}
	return worst(pods)
}

// worst returns the Pod with the most severe problem, or nil if none has one. Ties are broken by
// key so that the message is stable.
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
