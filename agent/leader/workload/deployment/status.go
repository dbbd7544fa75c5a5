package deployment

import (
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
)

// Reasons for Deployment conditions.
const (
	reasonAvailable   = "MinimumReplicasAvailable"
	reasonUnavailable = "MinimumReplicasUnavailable"
	ReasonProgress    = apps.ReasonProgress
)

// status sets the status that the Deployment will have once the proposal is committed. It returns
// the delay after which the status will change even if nothing else happens, or 0 if it will not.
func (e *rollout) status() time.Duration {
	s, nextAvailable := e.count()
	progressed, requeueAfter := e.conditions(&s)
	if nextAvailable > 0 && (requeueAfter == 0 || nextAvailable < requeueAfter) {
		requeueAfter = nextAvailable
	}
	e.missingConfig(&s)
	e.reportRefusal(&s)
	e.markHealthy(&s)
	cur, before := e.stage(&s)
	e.reached = cur.reached(before)
	idle, _ := e.sinceProgress()
	if !progressed {
		e.reached.at = e.reached.at.Add(-idle)
	}
	e.reached.awaitsPromotion = ConditionOf(s.Conditions, appsv1.DeploymentProgressing).Reason == object.ReasonCanary
	e.d.Status = s
	if e.number > 0 {
		if e.d.Annotations == nil {
			e.d.Annotations = map[string]string{}
		}
		e.d.Annotations[object.AnnotationRevision] = strconv.FormatInt(e.number, 10)
	}
	return requeueAfter
}

// countsInterval returns the minimum interval between writes that only update a Deployment's ready
// counts. Without this limit, each of hundreds of starting Pods would add two Raft log entries.
// Large Deployments are written less often, because each write triggers a sync of all their Pods.
func countsInterval(replicas int) time.Duration {
	return min(max(200*time.Millisecond, time.Duration(replicas)*4*time.Millisecond), time.Second)
}

// commitDelay returns how long the proposal can be deferred, or 0 if it must be committed now.
func (e *rollout) commitDelay() time.Duration {
	if !e.onlyCounts {
		return 0
	}
	e.Cache.Lock()
	defer e.Cache.Unlock()
	wait := countsInterval(e.strategy.replicas) - time.Since(e.stages[e.row.UID].written)
	if e.out.RequeueAfter > 0 {
		wait = min(wait, e.out.RequeueAfter)
	}
	return wait
}

// changesOnlyCounts reports whether the new status differs from before only in its ready counts,
// while the conditions are unchanged and the rollout is still incomplete.
func (e *rollout) changesOnlyCounts(before *appsv1.DeploymentStatus) bool {
	cur := &e.d.Status
	if e.target != nil || len(e.out.Events) > 0 || len(e.health) > 0 || len(e.trimmed) > 0 || e.isComplete(cur) || slices.ContainsFunc(e.revisions, e.hasNewSettings) {
		return false
	}
	return cur.ObservedGeneration == before.ObservedGeneration && cur.Replicas == before.Replicas &&
		slices.EqualFunc(cur.Conditions, before.Conditions, func(a, b appsv1.DeploymentCondition) bool {
			return a.Type == b.Type && a.Status == b.Status && a.Reason == b.Reason
		})
}

// count returns the Pod counts after the step. It also returns the delay until the next ready Pod
// becomes available, or 0 if no Pod is waiting to become available.
func (e *rollout) count() (s appsv1.DeploymentStatus, nextAvailable time.Duration) {
	var due step
	s = appsv1.DeploymentStatus{
		ObservedGeneration: e.d.Generation,
		CollisionCount:     e.d.Status.CollisionCount,
		Conditions:         e.d.Status.Conditions,
	}
	gone := make(map[*cache.Pod]bool, len(e.step.remove))
	for _, r := range e.step.remove {
		gone[r.pod] = true
	}
	e.counts = map[string]*object.RevisionStatus{}
	now := time.Now()
	for _, pods := range [][]*cache.Pod{e.pods.current, e.pods.base, e.pods.old} {
		for _, p := range pods {
			if gone[p] || !p.Active() {
				continue
			}
			counts := e.countsOf(p.Owner)
			s.Replicas++
			counts.Replicas++
			if e.current != nil && p.Owner == e.current.uid { // including evicted Pods
				s.UpdatedReplicas++
			}
			if p.Ready {
				s.ReadyReplicas++
				counts.ReadyReplicas++
			}
			ok, left := e.strategy.available(p, now)
			if ok {
				s.AvailableReplicas++
				counts.AvailableReplicas++
			}
			due.requeueIn(left)
		}
	}
	s.Replicas += int32(e.step.create + e.step.restore)
	s.UpdatedReplicas += int32(e.step.create)
	if e.current != nil && e.current != e.requested && e.rollback.By != object.ByUndo {
		s.UpdatedReplicas = 0 // the running revision is not the requested one
	}
	s.UnavailableReplicas = max(0, max(int32(e.strategy.replicas), s.Replicas)-s.AvailableReplicas)
	return s, due.requeueAfter
}

func (e *rollout) countsOf(uid string) *object.RevisionStatus {
	counts := e.counts[uid]
	if counts == nil {
		counts = &object.RevisionStatus{}
		e.counts[uid] = counts
	}
	return counts
}

// revisionStatus proposes a status update for each Revision whose Pod counts or health changed.
func (e *rollout) revisionStatus() error {
	if e.target != nil {
		e.countsOf(string(e.target.UID)).Replicas += int32(e.step.create)
	}
	if e.step.restore > 0 {
		e.countsOf(e.restored().uid).Replicas += int32(e.step.restore)
	}
	for _, rev := range e.revisions {
		want := e.countsOf(rev.uid)
		m := e.healthOf(rev)
		// Unchanged values keep the same pointers.
		want.Healthy = m.healthy
		want.Failure = m.failure
		want.Failed = m.failed
		if e.trimmed[rev.uid] || e.target != nil && e.target.Name == rev.key.Name || *want == rev.status && !e.hasNewSettings(rev) {
			continue
		}
		if _, healthChanged := e.health[rev.uid]; !healthChanged && !e.hasNewSettings(rev) && e.deferCounts() {
			continue
		}
		obj, err := e.read(rev)
		if err != nil {
			return err
		}
		obj.Status = *want
		e.updateSettings(rev, obj)
		if err := e.out.Put(obj, rev.version); err != nil {
			return err
		}
	}
	if e.target == nil {
		return nil
	}
	want := *e.countsOf(string(e.target.UID))
	expect := object.Version(e.target)
	if e.current != nil && e.hasNewSettings(e.current) {
		e.updateSettings(e.current, e.target)
		e.changed = true
	}
	if e.current != nil && !e.changed && (want == e.current.status || len(e.health) == 0 && e.deferCounts()) {
		e.out.Ops = append(e.out.Ops, object.Check(object.KeyOf(e.target), expect))
		return nil
	}
	e.target.Status = want
	return e.out.Put(e.target, expect)
}

// setCondition sets a condition. Its timestamps change only if the condition changes or touched is
// true.
func (e *rollout) setCondition(s *appsv1.DeploymentStatus, c appsv1.DeploymentCondition, touched bool) {
	c.LastUpdateTime = controller.Stamp(e.now)
	c.LastTransitionTime = controller.Stamp(e.now)
	out := make([]appsv1.DeploymentCondition, 0, 2)
	for _, existing := range s.Conditions {
		if existing.Type != c.Type {
			out = append(out, existing)
			continue
		}
		if existing.Status == c.Status {
			c.LastTransitionTime = existing.LastTransitionTime
			if existing.Reason == c.Reason && !touched {
				c.LastUpdateTime = existing.LastUpdateTime
			}
		}
	}
	if c.Type == appsv1.DeploymentAvailable {
		out = append([]appsv1.DeploymentCondition{c}, out...)
	} else {
		out = append(out, c)
	}
	s.Conditions = out
}

func ConditionOf(list []appsv1.DeploymentCondition, t appsv1.DeploymentConditionType) *appsv1.DeploymentCondition {
	for i := range list {
		if list[i].Type == t {
			return &list[i]
		}
	}
	return nil
}

// finishDeleted proposes new Pod counts for a deleted Deployment that waits for finalizers.
func (e *rollout) finishDeleted() error {
	e.d.Status, e.out.RequeueAfter = e.count()
	e.setAvailable(&e.d.Status)
	if err := e.revisionStatus(); err != nil {
		return err
	}
	return e.out.Finish(e.d, e.row)
}
