package apps

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
)

// ReplicaSet and ReplicationController conditions. Each is present only while it applies.
const (
	// ReplicasOutdated means that some Pods use an older template. A template change replaces no
	// Pods.
	ReplicasOutdated appsv1.ReplicaSetConditionType = "TemplateChanged"
	// ReplicasClash lists Pods that match the selector but are not owned by the object.
	ReplicasClash appsv1.ReplicaSetConditionType = "LabelsClash"
)

// Replicas holds the fields that ReplicaSets and ReplicationControllers share.
type Replicas struct {
	Object   kind.Object
	Kind     string // "replicaset"
	Short    string // "rs"
	Desired  int32
	MinReady int32
	Selector *metav1.LabelSelector
	Template *corev1.PodTemplateSpec
	Status   appsv1.ReplicaSetStatus
}

// ReplicasOf converts a ReplicaSet or a ReplicationController. It returns the zero value for other
// objects.
func ReplicasOf(obj kind.Object) Replicas {
	switch o := obj.(type) {
	case *appsv1.ReplicaSet:
		return Replicas{o, "replicaset", "rs", kind.Deref(o.Spec.Replicas), o.Spec.MinReadySeconds, o.Spec.Selector, &o.Spec.Template, o.Status}
	case *corev1.ReplicationController:
		s := &o.Status
		out := Replicas{o, "replicationcontroller", "rc", kind.Deref(o.Spec.Replicas), o.Spec.MinReadySeconds, &metav1.LabelSelector{MatchLabels: o.Spec.Selector}, o.Spec.Template, appsv1.ReplicaSetStatus{
			Replicas: s.Replicas, FullyLabeledReplicas: s.FullyLabeledReplicas, ReadyReplicas: s.ReadyReplicas, AvailableReplicas: s.AvailableReplicas, ObservedGeneration: s.ObservedGeneration,
		}}
		if out.Template == nil {
			out.Template = &corev1.PodTemplateSpec{}
		}
		for _, c := range s.Conditions {
			out.Status.Conditions = append(out.Status.Conditions, appsv1.ReplicaSetCondition{
				Type: appsv1.ReplicaSetConditionType(c.Type), Status: c.Status, LastTransitionTime: c.LastTransitionTime, Reason: c.Reason, Message: c.Message,
			})
		}
		return out
	}
	return Replicas{}
}

// SetStatus sets the status of r and of the underlying object.
func (r *Replicas) SetStatus(s appsv1.ReplicaSetStatus) {
	r.Status = s
	switch o := r.Object.(type) {
	case *appsv1.ReplicaSet:
		o.Status = s
	case *corev1.ReplicationController:
		o.Status = corev1.ReplicationControllerStatus{
			Replicas: s.Replicas, FullyLabeledReplicas: s.FullyLabeledReplicas, ReadyReplicas: s.ReadyReplicas, AvailableReplicas: s.AvailableReplicas, ObservedGeneration: s.ObservedGeneration,
		}
		for _, c := range s.Conditions {
			o.Status.Conditions = append(o.Status.Conditions, corev1.ReplicationControllerCondition{
				Type: corev1.ReplicationControllerConditionType(c.Type), Status: c.Status, LastTransitionTime: c.LastTransitionTime, Reason: c.Reason, Message: c.Message,
			})
		}
	}
}

// conditionMessage returns the message of a condition, or "" if it is absent or stale.
func (r *Replicas) conditionMessage(condType appsv1.ReplicaSetConditionType) string {
	for i := range r.Status.Conditions {
		if c := &r.Status.Conditions[i]; c.Type == condType && r.Status.ObservedGeneration >= r.Object.GetGeneration() {
			return kind.OneLine(c.Message)
		}
	}
	return ""
}

// summary returns a one-line progress summary.
func (r *Replicas) summary() string {
	text := fmt.Sprintf("%d of %d available", min(r.Desired, r.Status.AvailableReplicas), r.Desired)
	if excess := r.Status.Replicas - r.Desired; excess > 0 {
		text += fmt.Sprintf(", %d to be removed", excess)
	}
	if old := r.conditionMessage(ReplicasOutdated); old != "" {
		text += "; " + old
	}
	return text
}

func replicasProgress(r Replicas) kind.Progress {
	if r.Status.ObservedGeneration < r.Object.GetGeneration() {
		return kind.Progress{}
	}
	return kind.Progress{Summary: r.summary(), Done: r.Status.Replicas == r.Desired && r.Status.AvailableReplicas >= r.Desired}
}

func replicasHealth(r Replicas, pods func() []*corev1.Pod) kind.Health {
	out := kind.Health{Desired: int(r.Desired)}
	if r.Status.ReadyReplicas >= r.Desired {
		return out
	}
	text := fmt.Sprintf("%s %s/%s: %d of %d Pods ready", r.Kind, r.Object.GetNamespace(), r.Object.GetName(), r.Status.ReadyReplicas, r.Desired)
	if worst := core.WorstPod(pods()); worst != nil {
		text += "; " + worst.Name + ": " + core.WhyNotReady(worst)
	}
	out.Problems = []string{text}
	return out
}

func explainReplicas(e *kind.Explanation, r Replicas, facts kind.Facts) {
	e.State = e.Object + " has " + r.summary()
	if old := r.conditionMessage(ReplicasOutdated); old != "" {
		e.Add("template", e.Now, "Some Pods do not match the template: "+old,
			"A template change only affects new Pods. Delete the old Pods, or use a Deployment to roll out changes.")
	}
	if clash := r.conditionMessage(ReplicasClash); clash != "" {
		e.Add("labels", e.Now, "Other Pods that match the selector: "+clash,
			"These Pods are not managed or counted, but a Service with the same selector also sends traffic to them.")
	}
	core.ExplainWorstPod(e, facts.Pods(r.Object), facts)
	if len(e.Findings) == 0 {
		e.Add("fine", e.Now, "No problems found.")
	}
}
