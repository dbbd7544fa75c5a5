package deployment

import (
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
)

// Reasons of a Deployment's conditions.
const (
	reasonAvailable   = "MinimumReplicasAvailable"
	reasonUnavailable = "MinimumReplicasUnavailable"
	ReasonProgress    = "RevisionUpdated"
)

// status writes into the Deployment how far it is once the proposal is written. It
// answers when that changes by time alone, 0 for never.
func (e *rollout) status() time.Duration {
	s, ripe := e.count()
	moved, again := e.conditions(&s)
	if ripe > 0 && (again == 0 || ripe < again) {
		again = ripe
	}
	e.missingConfig(&s)
	e.markHealthy(&s)
	now, before := e.stage(&s)
	e.reached = now.reached(before)
	if idle, _ := e.sinceProgress(); !moved {
		e.reached.at = e.reached.at.Add(-idle)
	}
	e.d.Status = s
	if e.number > 0 {
		if e.d.Annotations == nil {
			e.d.Annotations = map[string]string{}
		}
		e.d.Annotations[object.AnnotationRevision] = strconv.FormatInt(e.number, 10)
	}
	return again
}

// countsEvery is how often a Deployment is written of which nothing changes but how many of its
// Pods are ready. Where hundreds start at once each would be two more entries of the log.
// A large Deployment is written less often: each write has all of its Pods looked at again.
func countsEvery(replicas int) time.Duration {
	return min(max(200*time.Millisecond, time.Duration(replicas)*4*time.Millisecond), time.Second)
}

// waits is how long the proposal can wait, 0: it is to be written now.
func (e *rollout) waits() time.Duration {
	if !e.onlyCounts {
		return 0
	}
	e.Cache.Lock()
	defer e.Cache.Unlock()
	wait := countsEvery(e.strategy.replicas) - time.Since(e.stages[e.row.UID].written)
	if e.out.Again > 0 {
		wait = min(wait, e.out.Again)
	}
	return wait
}

// changesOnlyCounts tells whether all that is new since a status is how many Pods are ready, and
// neither the Deployment nor the rollout is where it was to get.
func (e *rollout) changesOnlyCounts(before *appsv1.DeploymentStatus) bool {
	now := &e.d.Status
	if e.made != nil || len(e.out.Events) > 0 || len(e.health) > 0 || len(e.trimmed) > 0 || e.isComplete(now) || slices.ContainsFunc(e.revisions, e.hasNewCause) {
		return false
	}
	return now.ObservedGeneration == before.ObservedGeneration && now.Replicas == before.Replicas &&
		slices.EqualFunc(now.Conditions, before.Conditions, func(a, b appsv1.DeploymentCondition) bool {
			return a.Type == b.Type && a.Status == b.Status && a.Reason == b.Reason
		})
}

// count counts the Pods that there will be. It answers when the next becomes available
// by time alone, 0 for never.
func (e *rollout) count() (s appsv1.DeploymentStatus, ripe time.Duration) {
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
			of := e.countsOf(p.Owner)
			s.Replicas++
			of.Replicas++
			if e.current != nil && p.Owner == e.current.uid { // evicted ones too
				s.UpdatedReplicas++
			}
			if p.Ready {
				s.ReadyReplicas++
				of.ReadyReplicas++
			}
			ok, left := e.strategy.available(p, now)
			if ok {
				s.AvailableReplicas++
				of.AvailableReplicas++
			}
			due.lookAgain(left)
		}
	}
	s.Replicas += int32(e.step.create + e.step.restore)
	s.UpdatedReplicas += int32(e.step.create)
	if e.current != nil && e.current != e.asked && e.rollback.By != object.ByUndo {
		s.UpdatedReplicas = 0 // another runs than is asked for
	}
	s.UnavailableReplicas = max(0, max(int32(e.strategy.replicas), s.Replicas)-s.AvailableReplicas)
	return s, due.again
}

func (e *rollout) countsOf(uid string) *object.RevisionStatus {
	of := e.counts[uid]
	if of == nil {
		of = &object.RevisionStatus{}
		e.counts[uid] = of
	}
	return of
}

// revisionStatus proposes the status of the Revisions whose Pods have changed, or what
// is thought of them.
func (e *rollout) revisionStatus() error {
	if e.made != nil {
		e.countsOf(string(e.made.UID)).Replicas += int32(e.step.create)
	}
	if e.step.restore > 0 {
		e.countsOf(e.restored().uid).Replicas += int32(e.step.restore)
	}
	for _, rev := range e.revisions {
		want := e.countsOf(rev.uid)
		m := e.healthOf(rev)
		want.Healthy, want.Failure, want.Failed = m.healthy, m.failure, m.failed // the same pointers, where nothing has changed
		if e.trimmed[rev.uid] || e.made != nil && e.made.Name == rev.key.Name || *want == rev.status && !e.hasNewCause(rev) {
			continue
		}
		if _, judged := e.health[rev.uid]; !judged && !e.hasNewCause(rev) && e.deferCounts() {
			continue
		}
		full, err := e.read(rev)
		if err != nil {
			return err
		}
		full.Status = *want
		e.noteCause(rev, full)
		if err := e.out.Put(full, rev.version); err != nil {
			return err
		}
	}
	if e.made == nil {
		return nil
	}
	want := *e.countsOf(string(e.made.UID))
	expect := object.Version(e.made)
	if e.current != nil && e.hasNewCause(e.current) {
		e.noteCause(e.current, e.made)
		e.changed = true
	}
	if e.current != nil && !e.changed && (want == e.current.status || len(e.health) == 0 && e.deferCounts()) {
		e.out.Ops = append(e.out.Ops, object.Check(object.KeyOf(e.made), expect))
		return nil
	}
	e.made.Status = want
	return e.out.Put(e.made, expect)
}

// hasNewCause tells whether a Revision lacks the change cause that its Deployment has now.
// People write it before a change or after it, so it goes to what is asked for at the time.
func (e *rollout) hasNewCause(rev *revision) bool {
	of := e.asked
	if e.rollback.By == object.ByUndo {
		of = e.current
	}
	cause := e.d.Annotations[object.AnnotationCause]
	return rev == of && cause != "" && cause != rev.cause
}

// noteCause has a Revision say the change cause that its Deployment has now, if that is its own.
func (e *rollout) noteCause(rev *revision, full *object.Revision) {
	if e.hasNewCause(rev) {
		object.SetCause(full, e.d.Annotations[object.AnnotationCause])
	}
}

// condition sets one. Its times change only with it, or when it is touched.
func (e *rollout) condition(s *appsv1.DeploymentStatus, c appsv1.DeploymentCondition, touched bool) {
	c.LastUpdateTime, c.LastTransitionTime = controller.Stamp(e.now), controller.Stamp(e.now)
	out := make([]appsv1.DeploymentCondition, 0, 2)
	for _, have := range s.Conditions {
		if have.Type != c.Type {
			out = append(out, have)
			continue
		}
		if have.Status == c.Status {
			c.LastTransitionTime = have.LastTransitionTime
			if have.Reason == c.Reason && !touched {
				c.LastUpdateTime = have.LastUpdateTime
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
