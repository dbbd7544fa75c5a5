package view

import (
	"encoding/json"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/strategicpatch"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
)

func revisionOf(owner object.Object) *object.Revision {
	template, _ := object.PodTemplateOf(owner)
	r := &object.Revision{ObjectMeta: metav1.ObjectMeta{
		Name: "web-hash", Namespace: "default", UID: "rev", Labels: map[string]string{object.LabelTemplateHash: "hash"},
		OwnerReferences: []metav1.OwnerReference{object.ControllerRef(owner)},
	}}
	r.Spec.Number = 3
	r.Spec.Template.ObjectMeta = *template.Meta
	r.Spec.Template.Spec = *template.Spec
	return clone(r)
}

// TestUndoDeployment follows the steps of "kubectl rollout undo".
func TestUndoDeployment(t *testing.T) {
	t.Parallel()
	r, obj := parse(t, webManifest)
	obj.SetAnnotations(map[string]string{"meta.helm.sh/release-name": "shop"})
	first := write(t, r, obj, nil).(*appsv1.Deployment)
	rev := revisionOf(first)
	rev.Spec.Template.Labels[object.LabelTemplateHash] = "hash"
	rev.Spec.Deployment = &apps.RevisionDeployment{Selector: first.Spec.Selector, Annotations: first.Annotations}
	if other, err := controllerRevisionOf(rowOf(t, rev)); other != nil || err != nil {
		t.Errorf("controllerRevisionOf = %v, %v; want nil", other, err)
	}
	out, err := replicaSetOf(rowOf(t, rev))
	check(t, err)
	set := out.(*appsv1.ReplicaSet)
	if diff := diffJSON(map[string]string{annotationRevision: "3", "meta.helm.sh/release-name": "shop"}, set.Annotations); diff != "" {
		t.Errorf("annotations (-want +got):\n%s", diff)
	}
	if got, want := metav1.FormatLabelSelector(set.Spec.Selector), "app=web,pod-template-hash=hash"; got != want {
		t.Errorf("selector = %s, want %s", got, want)
	}
	delete(set.Spec.Template.Labels, object.LabelTemplateHash)
	view := read(t, r, first).(*appsv1.Deployment)
	if diff := diffJSON(view.Spec.Template, set.Spec.Template); diff != "" {
		t.Errorf("template (-Deployment +ReplicaSet):\n%s", diff)
	}

	view.Spec.Template.Spec.Containers[0].Image = "i:2"
	second := write(t, r, view, first)
	view.Spec.Template = set.Spec.Template
	if diff := diffJSON(first, write(t, r, view, second)); diff != "" {
		t.Errorf("after the undo (-want +got):\n%s", diff)
	}
}

func TestUndoDaemonSet(t *testing.T) {
	t.Parallel()
	r, first := applied(t, `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: "i:1"}]}}}}`)
	row := rowOf(t, revisionOf(first))
	if other, err := replicaSetOf(row); other != nil || err != nil {
		t.Errorf("replicaSetOf = %v, %v; want nil", other, err)
	}
	out, err := controllerRevisionOf(row)
	check(t, err)
	history := out.(*appsv1.ControllerRevision)
	if history.Revision != 3 || history.Labels["app"] != "web" {
		t.Errorf("revision = %d, labels = %v", history.Revision, history.Labels)
	}
	second := clone(first).(*appsv1.DaemonSet)
	second.Spec.Template.Spec.Containers[0].Name = "renamed"
	current, err := json.Marshal(read(t, r, second))
	check(t, err)
	patched, err := strategicpatch.StrategicMergePatch(current, history.Data.Raw, second)
	check(t, err)
	if diff := diffJSON(first, write(t, r, recast[*appsv1.DaemonSet](json.RawMessage(patched)), second)); diff != "" {
		t.Errorf("after the undo (-want +got):\n%s", diff)
	}
}
