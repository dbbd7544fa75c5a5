package controller

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Stamp truncates t to whole seconds, the precision of Kubernetes' JSON.
func Stamp(t time.Time) metav1.Time { return metav1.Time{Time: t.Truncate(time.Second)} }

// SetScheduled records a scheduling decision in a Pod and reports whether the Pod changed.
func SetScheduled(p *corev1.Pod, c scheduling.Choice, now time.Time) bool {
	cond := corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: Stamp(now)}
	if c.Refused != nil {
		cond.Status = corev1.ConditionFalse
		cond.Reason = corev1.PodReasonUnschedulable
		cond.Message = c.Refused.String()
		cond.LastProbeTime = Stamp(now)
		if len(p.Spec.SchedulingGates) > 0 {
			cond.Reason = corev1.PodReasonSchedulingGated // autoscalers act on unschedulable Pods
		}
	}

	p.Spec.NodeName = c.Node
	if c.Node != "" {
		p.Status.NominatedNodeName = "" // release the reservation
	}
	if c.Node != "" && (p.Spec.PriorityClassName != "" || c.Priority != 0) {
		priority := c.Priority
		p.Spec.Priority = &priority // later changes to the class have no effect
	}
	for i := range p.Status.Conditions {
		existing := &p.Status.Conditions[i]
		if existing.Type != cond.Type {
			continue
		}
		if existing.Status == cond.Status {
			cond.LastTransitionTime = existing.LastTransitionTime
		}
		if existing.Status == cond.Status && existing.Message == cond.Message && existing.Reason == cond.Reason {
			return false
		}
		*existing = cond
		return true
	}
	p.Status.Conditions = append(p.Status.Conditions, cond)
	return true
}

// ReadPod reads a cached Pod in full. It returns a conflict error if the Pod has changed.
func ReadPod(store *state.Store, p *cache.Pod) (*corev1.Pod, error) {
	row, ok := store.Get(p.Key)
	if !ok || row.Version != p.Version {
		return nil, &state.ConflictError{Key: p.Key, Want: p.Version}
	}
	return object.Decode[corev1.Pod](row)
}

// Replacement returns the scheduling request for a Pod that would replace p, under the current
// LimitRanges. The caller holds the cache's lock.
func (t *Term) Replacement(p *cache.Pod) scheduling.Pod {
	next := p.Placed()
	next.Key = next.Key + "/again"
	next.Node = ""
	next.Terminating = false
	next.Replacement = true
	if p.Ephemeral { // the replacement gets new ephemeral claims
		shape := *next.Shape
		shape.Claims = p.Lasting()
		next.Shape = &shape
	}
	if _, limited := t.Cache.Limits(p.Key.Namespace); limited {
		if full, err := ReadPod(t.Store, p); err == nil { // on a conflict, the Pod is reconciled again
			t.Cache.SetLimits(full)
			full.Spec.NodeName = ""
			next.Shape = cache.ShapeIn(p.Key.Namespace, &full.Spec)
		}
	}
	return next
}

// RefuseReplacement returns why no other node can run an evicted Pod, or nil if one can. The caller
// holds the cache's lock.
func (t *Term) RefuseReplacement(p *cache.Pod) (why *scheduling.Refusal) {
	t.UpdateLoads()
	next := t.Replacement(p)
	t.Cache.View.Without([]string{p.Placed().Key}, func() { why = t.Cache.View.Refuse(next) })
	return why
}

// StopPod returns the operation that deletes a Pod: gracefully if it is running, immediately
// otherwise. It returns nil if the Pod is already terminating or has changed.
func StopPod(store *state.Store, p *cache.Pod, now time.Time) (*logv1.Op, error) {
	return stopPod(store, p, now, p.Evicted != "")
}

// StopPodExtended is like StopPod for a stop that the Pod's workload has not requested. A Pod with data
// gets more time to save it, as an evicted one does. See [core.PodExtendedStop].
func StopPodExtended(store *state.Store, p *cache.Pod, now time.Time) (*logv1.Op, error) {
	return stopPod(store, p, now, true)
}

// DiscardPod is like StopPod for a Pod whose writes are not kept. It gets the shortest grace period.
func DiscardPod(store *state.Store, p *cache.Pod, now time.Time) (*logv1.Op, error) {
	if p.Node == "" || p.Finished() {
		return StopPod(store, p, now)
	}
	full, err := ReadPod(store, p)
	if err != nil || full.DeletionTimestamp != nil {
		return nil, err
	}
	return stopWithin(full, p.Version, now, 1)
}

func stopPod(store *state.Store, p *cache.Pod, now time.Time, extended bool) (*logv1.Op, error) {
	if p.Node == "" || p.Finished() && !p.Exclusive {
		return object.RemoveAt(store, p.Key, p.Version, now), nil
	}
	full, err := ReadPod(store, p)
	if err != nil {
		return nil, err
	}
	if full.DeletionTimestamp != nil {
		return nil, nil
	}

	if extended && core.HasData(&full.Spec) {
		mark := corev1.PodCondition{Type: core.PodExtendedStop, Status: corev1.ConditionTrue, LastTransitionTime: Stamp(now)}
		full.Status.Conditions = append(full.Status.Conditions, mark)
	}
	return stop(full, p.Version, now)
}

// PreemptPod returns the operation that stops an active, scheduled Pod in favor of a Pod with a
// higher priority. The DisruptionTarget condition records the reason, and lets the owner
// distinguish preemption from deletion.
func PreemptPod(store *state.Store, p *cache.Pod, why string, now time.Time) (*logv1.Op, error) {
	full, err := ReadPod(store, p)
	if err != nil || full.DeletionTimestamp != nil {
		return nil, err
	}
	core.SetEviction(full, corev1.PodCondition{Reason: corev1.PodReasonPreemptionByScheduler, Message: why, LastTransitionTime: Stamp(now)})
	return stop(full, p.Version, now)
}

func stop(full *corev1.Pod, version uint64, now time.Time) (*logv1.Op, error) {
	grace := int64(30)
	if full.Spec.TerminationGracePeriodSeconds != nil {
		grace = *full.Spec.TerminationGracePeriodSeconds
	}
	return stopWithin(full, version, now, grace)
}

func stopWithin(full *corev1.Pod, version uint64, now time.Time, grace int64) (*logv1.Op, error) {
	due := Stamp(now.Add(time.Duration(grace) * time.Second))
	if full.DeletionTimestamp == nil && full.Generation > 0 {
		full.Generation++
	}
	full.DeletionTimestamp = &due
	full.DeletionGracePeriodSeconds = &grace
	return object.Put(full, version)
}

// FailPod returns the operation that marks a Pod as failed, for Pods that are not recreated.
func FailPod(store *state.Store, p *cache.Pod, reason, message string) (*logv1.Op, error) {
	full, err := ReadPod(store, p)
	if err != nil {
		return nil, err
	}
	full.Status.Phase = corev1.PodFailed
	full.Status.Reason = reason
	full.Status.Message = message
	for i := range full.Status.Conditions {
		if c := &full.Status.Conditions[i]; c.Type == corev1.PodReady || c.Type == corev1.ContainersReady {
			c.Status = corev1.ConditionFalse
			c.Reason = reason
			c.Message = message
		}
	}
	for i := range full.Status.ContainerStatuses {
		full.Status.ContainerStatuses[i].Ready = false
	}
	return object.Put(full, p.Version)
}

// UnreadyPod returns the operation that marks a Pod as not ready until its node reports otherwise.
func UnreadyPod(store *state.Store, p *cache.Pod, reason, message string, now time.Time) (*logv1.Op, error) {
	full, err := ReadPod(store, p)
	if err != nil {
		return nil, err
	}
	full.Status.Reason = reason
	full.Status.Message = message
	for i := range full.Status.Conditions {
		if c := &full.Status.Conditions[i]; c.Type == corev1.PodReady || c.Type == corev1.ContainersReady {
			c.Status = corev1.ConditionFalse
			c.Reason = reason
			c.Message = message
			c.LastTransitionTime = Stamp(now)
		}
	}
	for i := range full.Status.ContainerStatuses {
		full.Status.ContainerStatuses[i].Ready = false
	}
	return object.Put(full, p.Version)
}

// HoldPod returns the operation that records what blocks a Pod's eviction.
func HoldPod(store *state.Store, p *cache.Pod, block core.EvictionBlock) (*logv1.Op, error) {
	full, err := ReadPod(store, p)
	if err != nil {
		return nil, err
	}
	core.SetEvictionBlock(full, block)
	return object.Put(full, p.Version)
}
