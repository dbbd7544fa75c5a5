package view

import (
	"encoding/json"
	"fmt"
	"maps"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// revisionMeta returns the metadata of a Revision's view.
func revisionMeta(r *object.Revision) metav1.ObjectMeta {
	meta := r.ObjectMeta
	meta.Annotations = map[string]string{}
	meta.ManagedFields = nil
	if d := r.Spec.Deployment; d != nil {
		meta.Annotations = object.InheritedAnnotations(d.Annotations)
	}
	maps.Copy(meta.Annotations, filter(r.Annotations, func(key string) bool { return !isSkeinKey(key) }))
	return meta
}

// replicaSetOf returns a Deployment's Revision as a ReplicaSet, and nil for other Revisions.
func replicaSetOf(row *state.Row) (runtime.Object, error) {
	r, err := object.Decode[object.Revision](row)
	if err != nil || !r.OfDeployment() {
		return nil, err
	}
	// The Deployment controller creates and deletes the Pods itself, so a Revision always has the
	// number of Pods that it should have.
	s := &appsv1.ReplicaSet{
		ObjectMeta: revisionMeta(r),
		Spec:       appsv1.ReplicaSetSpec{Replicas: new(r.Status.Replicas), Selector: &metav1.LabelSelector{MatchLabels: maps.Clone(r.Spec.Template.Labels)}},
		Status: appsv1.ReplicaSetStatus{
			Replicas: r.Status.Replicas, FullyLabeledReplicas: r.Status.Replicas, ReadyReplicas: r.Status.ReadyReplicas,
			AvailableReplicas: r.Status.AvailableReplicas, ObservedGeneration: r.Generation,
		},
	}
	s.Annotations[annotationRevision] = strconv.FormatInt(r.Spec.Number, 10)
	if d := r.Spec.Deployment; d != nil {
		s.Spec.MinReadySeconds = d.MinReadySeconds
		if d.Selector != nil {
			s.Spec.Selector = d.Selector
			s.Spec.Selector.MatchLabels = with(d.Selector.MatchLabels, object.LabelTemplateHash, r.Spec.Template.Labels[object.LabelTemplateHash])
		}
		// kubectl finds the current ReplicaSet by comparing its template with the Deployment's.
		if patch := d.Annotations[object.AnnotationSubmitted]; patch != "" {
			r = revertDefaults(r, patch, "/spec/template/").(*object.Revision)
		}
	}
	s.Spec.Template = r.Spec.Template
	defaultTemplate(&s.Spec.Template.Spec)
	return s, nil
}

// controllerRevisionOf returns a Revision as a ControllerRevision, and nil for that of a Deployment.
func controllerRevisionOf(row *state.Row) (runtime.Object, error) {
	r, err := object.Decode[object.Revision](row)
	if err != nil || r.OfDeployment() {
		return nil, err
	}
	out := &appsv1.ControllerRevision{ObjectMeta: revisionMeta(r), Revision: r.Spec.Number}
	if owner := metav1.GetControllerOfNoCopy(r); owner != nil && owner.Kind == object.KindDaemonSet {
		out.Labels = with(r.Spec.Template.Labels, appsv1.ControllerRevisionHashLabelKey, r.Name) // as on its Pods
	} else {
		out.Labels = with(r.Spec.Template.Labels, "controller.kubernetes.io/hash", r.Hash())
	}
	defaultTemplate(&r.Spec.Template.Spec)
	if out.Data.Raw, err = templatePatch(&r.Spec.Template); err != nil {
		return nil, fmt.Errorf("encode the template of %s: %w", row.Key, err)
	}
	return out, nil
}

// templatePatch returns the strategic merge patch that restores a template. kubectl compares it
// byte by byte with its own, whose keys are sorted.
func templatePatch(template *corev1.PodTemplateSpec) ([]byte, error) {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(template)
	if err != nil {
		return nil, err
	}
	fields["$patch"] = "replace"
	return json.Marshal(map[string]any{"spec": map[string]any{"template": fields}})
}
