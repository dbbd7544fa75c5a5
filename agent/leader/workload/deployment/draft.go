package deployment

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
)

// newPods holds the Pods of one Revision that a step creates, and their scheduling requests.
type newPods struct {
	rev      *object.Revision
	pods     []*corev1.Pod
	requests []scheduling.Pod
}

// draft returns n new Pods of a Revision, without those that webhooks have not admitted yet.
func (e *rollout) draft(rev *object.Revision, n int) newPods {
	if n == 0 {
		return newPods{}
	}
	drafts := make([]*corev1.Pod, n)
	for i := range drafts {
		drafts[i] = NewPod(rev, e.Random(), e.UID(), e.now)
		object.MarkRestarted(drafts[i], e.d)
		e.assignLayerOwner(drafts[i])
		e.Cache.SetLimits(drafts[i])
		e.ApplyAccount(drafts[i], e.d)
	}
	shape := cache.ShapeFor(drafts[0])
	labels := &scheduling.Labels{Namespace: rev.Namespace, Set: drafts[0].Labels}
	e.assignReplicaClaims(drafts)
	e.recordReplaced(drafts)
	out := newPods{rev: rev, pods: make([]*corev1.Pod, 0, n), requests: make([]scheduling.Pod, 0, n)}
	withLayers := e.freeLayers()
	for _, draft := range drafts {
		p := e.out.Admission.Pod(draft, e.d)
		if p == nil {
			continue
		}
		request := scheduling.Pod{Key: p.Namespace + "/" + p.Name, Owner: string(rev.UID), Shape: shape, Labels: labels}
		if p != draft {
			request.Shape = cache.ShapeFor(p)
			request.Labels = &scheduling.Labels{Namespace: p.Namespace, Set: p.Labels}
		}
		old := object.Replaces(p)
		request.Replacement = old != nil && old.Reason == string(corev1.DisruptionTarget)
		if request.Replacement {
			request = e.Cache.Steer(request, p.Namespace, old.Pod)
		} else {
			request, withLayers = e.steerToLayer(request, withLayers)
		}
		out.pods = append(out.pods, p)
		out.requests = append(out.requests, request)
	}
	return out
}

// draftRestored returns the new Pods of the restored revision.
func (e *rollout) draftRestored() (newPods, error) {
	if e.step.restore == 0 {
		return newPods{}, nil
	}
	rev, err := e.read(e.restored())
	if err != nil {
		return newPods{}, err
	}
	return e.draft(rev, e.step.restore), nil
}

// reportRefusal sets the ReplicaFailure condition while the Deployment's new Pods are refused.
func (e *rollout) reportRefusal(s *appsv1.DeploymentStatus) {
	if why := e.out.Admission.Refusal; why != "" {
		e.setCondition(s, appsv1.DeploymentCondition{
			Type: appsv1.DeploymentReplicaFailure, Status: corev1.ConditionTrue, Reason: controller.ReasonFailedCreate, Message: why,
		}, false)
	} else if ConditionOf(s.Conditions, appsv1.DeploymentReplicaFailure) != nil {
		s.Conditions = slices.DeleteFunc(slices.Clone(s.Conditions), func(c appsv1.DeploymentCondition) bool {
			return c.Type == appsv1.DeploymentReplicaFailure
		})
	}
}
