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

// Stamp is a time as Kubernetes' JSON has it, in whole seconds.
func Stamp(t time.Time) metav1.Time { return metav1.Time{Time: t.Truncate(time.Second)} }

// SetScheduled writes into a Pod what placement decided. It answers whether that
// changed the Pod.
func SetScheduled(p *corev1.Pod, c scheduling.Choice, now time.Time) bool {
	cond := corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: Stamp(now)}
	if c.Refused != nil {
		cond.Status, cond.Reason, cond.Message = corev1.ConditionFalse, corev1.PodReasonUnschedulable, c.Refused.String()
		cond.LastProbeTime = Stamp(now)
	}
	if p.Spec.NodeName = c.Node; c.Node != "" {
		p.Status.NominatedNodeName = "" // the room that was kept for it
	}
	if c.Node != "" && (p.Spec.PriorityClassName != "" || c.Priority != 0) {
		priority := c.Priority
		p.Spec.Priority = &priority // what becomes of its class does not matter from here on
	}
	for i := range p.Status.Conditions {
		have := &p.Status.Conditions[i]
		if have.Type != cond.Type {
			continue
		}
		if have.Status == cond.Status {
			cond.LastTransitionTime = have.LastTransitionTime
		}
		if have.Status == cond.Status && have.Message == cond.Message && have.Reason == cond.Reason {
			return false
		}
		*have = cond
		return true
	}
	p.Status.Conditions = append(p.Status.Conditions, cond)
	return true
}

// ReadPod reads the whole of a Pod that the cache holds, which has not changed since.
func ReadPod(store *state.Store, p *cache.Pod) (*corev1.Pod, error) {
	row, ok := store.Get(p.Key)
	if !ok || row.Version != p.Version {
		return nil, &state.ConflictError{Key: p.Key, Want: p.Version}
	}
	return object.Decode[corev1.Pod](row)
}

// Replacement is the Pod that takes the place of another, as placement is asked for it. What
// LimitRanges give and allow it is as they are now. The cache is locked.
func (t *Term) Replacement(p *cache.Pod) scheduling.Pod {
	next := p.Placed()
	next.Key, next.Node, next.Leaving, next.Instead = next.Key+"/again", "", false, true
	if p.Ephemeral { // it gets others
		shape := *next.Shape
		shape.Claims, next.Shape = p.Lasting(), &shape
	}
	if _, limited := t.Cache.Limits(p.Key.Namespace); limited {
		if full, err := ReadPod(t.Store, p); err == nil { // else it is looked at again
			t.Cache.SetLimits(full)
			next.Shape = cache.ShapeIn(p.Key.Namespace, &full.Spec)
		}
	}
	return next
}

// RefuseReplacement says why no other node would take an evicted Pod, nil if one does. The cache is
// locked.
func (t *Term) RefuseReplacement(p *cache.Pod) (why *scheduling.Refusal) {
	t.UpdateLoads()
	next := t.Replacement(p)
	t.Cache.View.Without([]string{p.Placed().Key}, func() { why = t.Cache.View.Refuse(next) })
	return why
}

// StopPod returns the change that asks a Pod to go: with its grace period where
// it runs, at once where it does not. nil means that it is going already or has
// changed under our eyes.
func StopPod(store *state.Store, p *cache.Pod, now time.Time) (*logv1.Op, error) {
	if p.Node == "" || p.Finished() && !p.Exclusive {
		return object.Delete(p.Key, p.Version), nil
	}
	full, err := ReadPod(store, p)
	if err != nil {
		return nil, err
	}
	if full.DeletionTimestamp != nil {
		return nil, nil
	}
	return stop(full, p.Version, now)
}

// PreemptPod returns the change that stops an active Pod on a node for a more important one. Its
// condition DisruptionTarget says why, by which its owner tells that from a deletion.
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
	due := Stamp(now.Add(time.Duration(grace) * time.Second))
	full.DeletionTimestamp, full.DeletionGracePeriodSeconds = &due, &grace
	return object.Put(full, version)
}

// FailPod returns the change that ends a Pod that is not made again.
func FailPod(store *state.Store, p *cache.Pod, reason, message string) (*logv1.Op, error) {
	full, err := ReadPod(store, p)
	if err != nil {
		return nil, err
	}
	full.Status.Phase, full.Status.Reason, full.Status.Message = corev1.PodFailed, reason, message
	for i := range full.Status.Conditions {
		if c := &full.Status.Conditions[i]; c.Type == corev1.PodReady || c.Type == corev1.ContainersReady {
			c.Status, c.Reason, c.Message = corev1.ConditionFalse, reason, message
		}
	}
	for i := range full.Status.ContainerStatuses {
		full.Status.ContainerStatuses[i].Ready = false
	}
	return object.Put(full, p.Version)
}

// UnreadyPod returns the change that says of a Pod that it is not ready, until its node says
// otherwise.
func UnreadyPod(store *state.Store, p *cache.Pod, reason, message string, now time.Time) (*logv1.Op, error) {
	full, err := ReadPod(store, p)
	if err != nil {
		return nil, err
	}
	full.Status.Reason, full.Status.Message = reason, message
	for i := range full.Status.Conditions {
		if c := &full.Status.Conditions[i]; c.Type == corev1.PodReady || c.Type == corev1.ContainersReady {
			c.Status, c.Reason, c.Message, c.LastTransitionTime = corev1.ConditionFalse, reason, message, Stamp(now)
		}
	}
	for i := range full.Status.ContainerStatuses {
		full.Status.ContainerStatuses[i].Ready = false
	}
	return object.Put(full, p.Version)
}

// HoldPod returns the change that notes what keeps an evicted Pod.
func HoldPod(store *state.Store, p *cache.Pod, block core.EvictionBlock) (*logv1.Op, error) {
	full, err := ReadPod(store, p)
	if err != nil {
		return nil, err
	}
	core.SetEvictionBlock(full, block)
	return object.Put(full, p.Version)
}
