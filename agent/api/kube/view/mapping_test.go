package view

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

// TestViewsPreserveStoredObjects adds a label to each object in each API version.
func TestViewsPreserveStoredObjects(t *testing.T) {
	t.Parallel()
	for _, manifest := range testManifests(t) {
		r, obj := parse(t, manifest)
		olds := []object.Object{write(t, r, obj, nil)}
		if object.KindOf(obj) != nil {
			_, old := applied(t, manifest)
			olds = append(olds, old)
		}
		for _, version := range testResources() {
			if version.Kind.Kind != r.Kind.Kind {
				continue
			}
			for _, old := range olds {
				view := read(t, &version, old)
				if diff := diffJSON(old, write(t, &version, view, old)); diff != "" {
					t.Errorf("%s %s, unmodified (-old +new):\n%s", version.Kind, obj.GetName(), diff)
				}
				want := clone(old)
				want.SetLabels(with(old.GetLabels(), "new", "label"))
				view.SetLabels(with(view.GetLabels(), "new", "label"))
				if diff := diffJSON(want, write(t, &version, view, old)); diff != "" {
					t.Errorf("%s %s, labeled (-want +got):\n%s", version.Kind, obj.GetName(), diff)
				}
			}
		}
	}
}

func oneOf[T any](t *rapid.T, values ...T) T { return rapid.SampledFrom(values).Draw(t, "") }

// drawPodSpec returns a spec in which each field is unset, has its default or has another value.
func drawPodSpec(t *rapid.T) corev1.PodSpec {
	s := corev1.PodSpec{
		DNSPolicy: oneOf(t, "", corev1.DNSClusterFirst, corev1.DNSDefault), SchedulerName: oneOf(t, "", corev1.DefaultSchedulerName),
		ServiceAccountName: oneOf(t, "", "a"), DeprecatedServiceAccount: oneOf(t, "", "a"), HostNetwork: oneOf(t, false, true),
		SecurityContext: oneOf(t, nil, &corev1.PodSecurityContext{}, &corev1.PodSecurityContext{RunAsUser: new(int64(1))}),
	}
	cpu := func() corev1.ResourceList {
		return oneOf(t, nil, corev1.ResourceList{"cpu": resource.MustParse("1")}, corev1.ResourceList{"cpu": resource.MustParse("2")})
	}
	for _, name := range oneOf(t, []string{"a"}, []string{"a", "b"}, []string{"b", "a"}) {
		s.Containers = append(s.Containers, corev1.Container{
			Name: name, Image: oneOf(t, "i", "i:1"), Resources: corev1.ResourceRequirements{Limits: cpu(), Requests: cpu()},
			TerminationMessagePath: oneOf(t, "", corev1.TerminationMessagePathDefault, "/why"),
			Ports:                  []corev1.ContainerPort{{ContainerPort: 80, HostPort: oneOf[int32](t, 0, 80)}},
			SecurityContext:        &corev1.SecurityContext{Capabilities: &corev1.Capabilities{Drop: []corev1.Capability{oneOf[corev1.Capability](t, "all", "ALL")}}},
		})
	}
	return s
}

func TestInvariants(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		kind := oneOf(t, object.KindDeployment, object.KindStatefulSet, object.KindDaemonSet, object.KindCronJob)
		r := find(t, object.KindsByName[kind].APIVersion, kind)
		draw := func() object.Object {
			obj := r.New().(object.Object)
			obj.GetObjectKind().SetGroupVersionKind(r.Kind)
			obj.SetName("web")
			obj.SetNamespace("default")
			obj.SetUID("uid")
			obj.SetResourceVersion("0")
			*manifest.TemplateSpec(obj) = drawPodSpec(t)
			return obj
		}
		old := draw()
		object.Default(old)
		old = stored(t, old)
		for range 3 {
			view := read(t, r, old)
			view.SetLabels(map[string]string{"new": "label"})
			before, _ := object.PodTemplateOf(old)
			after, _ := object.PodTemplateOf(write(t, r, view, old))
			if diff := diffJSON(before.Spec, after.Spec); diff != "" {
				t.Fatalf("a label changed the template (-old +new):\n%s", diff)
			}

			sent := draw()
			old = write(t, r, sent, old)
			r.Stored.Default(sent.(runtime.Object))
			if diff := diffJSON(sent, read(t, r, old)); diff != "" {
				t.Fatalf("the view differs from the request (-sent +read):\n%s", diff)
			}
		}
	})
}

const webManifest = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web, tier: front}}, spec: {containers: [{name: c, image: "i:1", resources: {limits: {cpu: 1}}}]}}}}`

func TestBothAPIsStoreTheSameTemplate(t *testing.T) {
	t.Parallel()
	r, obj := parse(t, webManifest)
	_, want := applied(t, webManifest)
	if diff := diffJSON(want.(*appsv1.Deployment).Spec, write(t, r, obj, nil).(*appsv1.Deployment).Spec); diff != "" {
		t.Errorf("spec (-skein apply +kubectl):\n%s", diff)
	}
}

func TestSubmittedCannotHideValues(t *testing.T) {
	t.Parallel()
	const container = "/spec/template/spec/containers/0"
	for _, patch := range []string{
		`[{"op":"replace","path":"` + container + `/image","value":"other:1"}]`,
		`[{"op":"remove","path":"` + container + `/resources"}]`,
		`[{"op":"remove","path":"/spec/missing"}]`,
		`not JSON`,
	} {
		r, obj := applied(t, webManifest)
		want := read(t, r, obj)
		obj.SetAnnotations(map[string]string{object.AnnotationSubmitted: patch})
		if diff := diffJSON(want, read(t, r, obj)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", patch, diff)
		}
	}
}

func TestPodOfReplicaSetHasNoRevisionLabel(t *testing.T) {
	t.Parallel()
	r, pod := applied(t, `{apiVersion: v1, kind: Pod, metadata: {name: a, labels: {controller-revision-hash: x}}, spec: {containers: [{name: c, image: i}]}}`)
	for owner, want := range map[object.Object]int{&appsv1.ReplicaSet{}: 0, &appsv1.StatefulSet{}: 1} {
		pod.SetOwnerReferences([]metav1.OwnerReference{object.ControllerRef(owner)})
		view := read(t, r, pod)
		if got := view.GetLabels(); len(got) != want {
			t.Errorf("a Pod of a %T has the labels %v, want %d", owner, got, want)
		}
		if diff := diffJSON(pod, write(t, r, view, pod)); diff != "" {
			t.Errorf("a Pod of a %T after a write (-want +got):\n%s", owner, diff)
		}
	}
}

func TestProgressReasons(t *testing.T) {
	t.Parallel()
	for reason, want := range map[string]string{
		apps.ReasonComplete: "NewReplicaSetAvailable", apps.ReasonProgress: "ReplicaSetUpdated",
		apps.ReasonRolledBack: "ProgressDeadlineExceeded", apps.ReasonPaused: "DeploymentPaused",
	} {
		r, old := applied(t, webManifest)
		old.(*appsv1.Deployment).Status.Conditions = []appsv1.DeploymentCondition{{Type: appsv1.DeploymentProgressing, Reason: reason}}
		view := read(t, r, old).(*appsv1.Deployment)
		if got := view.Status.Conditions[0].Reason; got != want {
			t.Errorf("%s is shown as %s, want %s", reason, got, want)
		}
		view.Status.Conditions = append([]appsv1.DeploymentCondition{{Type: "Custom"}}, view.Status.Conditions...)
		if got := write(t, r, view, old).(*appsv1.Deployment).Status.Conditions[1].Reason; got != reason {
			t.Errorf("%s is written back as %s", reason, got)
		}
	}
}

func TestPodIsOwnedByReplicaSet(t *testing.T) {
	t.Parallel()
	r, old := applied(t, `{apiVersion: v1, kind: Pod, metadata: {name: web-abc-12345}, spec: {containers: [{name: c, image: i}]}}`)
	owner := object.ControllerRef(&object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-abc", UID: "rev"}})
	old.SetOwnerReferences([]metav1.OwnerReference{owner})
	view := read(t, r, old)
	if got := view.GetOwnerReferences()[0]; got.APIVersion != "apps/v1" || got.Kind != "ReplicaSet" || !strings.HasPrefix(view.GetName(), view.GetGenerateName()+"1") {
		t.Errorf("owner = %+v, generateName = %q", got, view.GetGenerateName())
	}
	other := metav1.OwnerReference{APIVersion: "v1", Kind: "ConfigMap", Name: "other", UID: "other"}
	view.SetOwnerReferences(append([]metav1.OwnerReference{other}, view.GetOwnerReferences()...))
	if diff := diffJSON([]metav1.OwnerReference{other, owner}, write(t, r, view, old).GetOwnerReferences()); diff != "" {
		t.Errorf("stored owners (-want +got):\n%s", diff)
	}
}
