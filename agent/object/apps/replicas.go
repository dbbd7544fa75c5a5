package apps

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
)

// Conditions of ReplicaSets and ReplicationControllers. Each is there only while it has something
// to say.
const (
	// ReplicasOutdated says that Pods are of an earlier template, as none is replaced for that.
	ReplicasOutdated appsv1.ReplicaSetConditionType = "TemplateChanged"
	// ReplicasClash names Pods that have the labels of its Pods, and are not its own.
	ReplicasClash appsv1.ReplicaSetConditionType = "LabelsClash"
)

// Replicas is what ReplicaSets and ReplicationControllers have in common.
type Replicas struct {
	Object   kind.Object
	Kind     string // "replicaset"
	Short    string // "rs"
	Wanted   int32
	MinReady int32
	Selector *metav1.LabelSelector
	Template *corev1.PodTemplateSpec
	Status   appsv1.ReplicaSetStatus
}

// ReplicasOf reads a ReplicaSet or a ReplicationController. Of any other object it has nothing.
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

// SetStatus writes the status into the object.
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

// says returns what a condition says, "" if it is not so.
func (r *Replicas) says(of appsv1.ReplicaSetConditionType) string {
	for i := range r.Status.Conditions {
		if c := &r.Status.Conditions[i]; c.Type == of && r.Status.ObservedGeneration >= r.Object.GetGeneration() {
			return kind.OneLine(c.Message)
		}
	}
	return ""
}

// text says in a line how far it is.
func (r *Replicas) text() string {
	text := fmt.Sprintf("%d of %d available", min(r.Wanted, r.Status.AvailableReplicas), r.Wanted)
	if more := r.Status.Replicas - r.Wanted; more > 0 {
		text += fmt.Sprintf(", %d to be removed", more)
	}
	if old := r.says(ReplicasOutdated); old != "" {
		text += "; " + old
	}
	return text
}

func replicasProgress(r Replicas) kind.Progress {
	if r.Status.ObservedGeneration < r.Object.GetGeneration() {
		return kind.Progress{}
	}
	return kind.Progress{Summary: r.text(), Done: r.Status.Replicas == r.Wanted && r.Status.AvailableReplicas >= r.Wanted}
}

func replicasHealth(r Replicas, pods func() []*corev1.Pod) kind.Health {
	out := kind.Health{Wanted: int(r.Wanted)}
	if r.Status.ReadyReplicas >= r.Wanted {
		return out
	}
	text := fmt.Sprintf("%s %s/%s: %d of %d Pods ready", r.Kind, r.Object.GetNamespace(), r.Object.GetName(), r.Status.ReadyReplicas, r.Wanted)
	if worst := core.WorstPod(pods()); worst != nil {
		text += "; " + worst.Name + ": " + core.WhyNotReady(worst)
	}
	out.Problems = []string{text}
	return out
}

func explainReplicas(e *kind.Explanation, r Replicas, from kind.Facts) {
	e.State = e.Object + " has " + r.text()
	if old := r.says(ReplicasOutdated); old != "" {
		e.Add("template", e.Now, "Why not all Pods are as its template says: "+old,
			"It makes new Pods of the template, and replaces none for it. Delete the old ones, or write a Deployment, which rolls a change out.")
	}
	if clash := r.says(ReplicasClash); clash != "" {
		e.Add("labels", e.Now, "Whom its selector finds beside its own Pods: "+clash,
			"They are left alone, and do not count. A Service with these labels leads to them, too.")
	}
	core.ExplainWorstPod(e, from.Pods(r.Object), from)
	if len(e.Matters) == 0 {
		e.Add("fine", e.Now, "Nothing about it wants explaining.")
	}
}
