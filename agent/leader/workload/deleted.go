package workload

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// planDeleted proposes new Pod counts for a deleted workload that waits for finalizers. Such a
// workload neither creates nor deletes Pods.
func planDeleted(obj object.Object, row *state.Row, pods cache.Pods) (*Proposal, error) {
	out := &Proposal{About: controller.AboutObject(obj)}
	count := func(minReadySeconds int32) (active, ready, available int32) {
		for _, p := range pods {
			if !p.Active() {
				continue
			}
			if active++; !p.Ready {
				continue
			}
			ready++
			if left := time.Duration(minReadySeconds)*time.Second - time.Since(p.Since); left > 0 {
				out.RequeueIn(left)
			} else {
				available++
			}
		}
		return active, ready, available
	}
	switch w := obj.(type) {
	case *appsv1.StatefulSet:
		s := &w.Status
		s.Replicas, s.ReadyReplicas, s.AvailableReplicas = count(w.Spec.MinReadySeconds)
		s.CurrentReplicas, s.UpdatedReplicas = min(s.CurrentReplicas, s.Replicas), min(s.UpdatedReplicas, s.Replicas)
	case *appsv1.DaemonSet:
		s := &w.Status
		s.CurrentNumberScheduled, s.NumberReady, s.NumberAvailable = count(w.Spec.MinReadySeconds)
		s.UpdatedNumberScheduled = min(s.UpdatedNumberScheduled, s.CurrentNumberScheduled)
		s.NumberUnavailable = max(0, s.DesiredNumberScheduled-s.NumberAvailable)
	case *appsv1.ReplicaSet:
		s := &w.Status
		s.Replicas, s.ReadyReplicas, s.AvailableReplicas = count(w.Spec.MinReadySeconds)
		s.FullyLabeledReplicas = min(s.FullyLabeledReplicas, s.Replicas)
	case *corev1.ReplicationController:
		s := &w.Status
		s.Replicas, s.ReadyReplicas, s.AvailableReplicas = count(w.Spec.MinReadySeconds)
		s.FullyLabeledReplicas = min(s.FullyLabeledReplicas, s.Replicas)
	case *batchv1.Job:
		active, ready, _ := count(0)
		w.Status.Active, w.Status.Ready = active, &ready
	}
	return out, out.Finish(obj, row)
}
