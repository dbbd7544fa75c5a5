package object

import (
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

func TestMayHave(t *testing.T) {
	t.Parallel()
	meta := metav1.ObjectMeta{Name: "x", Namespace: "ns", UID: "u"}
	spec := corev1.PodSpec{
		InitContainers: []corev1.Container{{Name: "init", ImagePullPolicy: corev1.PullNever}},
		Volumes:        []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "db"}}}},
	}
	replacement := &corev1.Pod{ObjectMeta: meta}
	kind.SetJSONAnnotation(replacement, AnnotationReplacedPod, ReplacedPod{Pod: "old"})
	all := []Hint{
		HintPodFinished, HintPullNever, ReplacesHint("old"), ReplacesHint("other"),
		ConfigHint(KindSecret, "db"), ConfigHint(KindConfigMap, "db"),
	}
	for name, tt := range map[string]struct {
		obj  Object
		want []Hint
	}{
		"running Pod":     {&corev1.Pod{ObjectMeta: meta, Status: corev1.PodStatus{Phase: corev1.PodRunning}}, nil},
		"failed Pod":      {&corev1.Pod{ObjectMeta: meta, Status: corev1.PodStatus{Phase: corev1.PodFailed}}, []Hint{HintPodFinished}},
		"replacement Pod": {replacement, []Hint{ReplacesHint("old")}},
		"Pod with a spec": {&corev1.Pod{ObjectMeta: meta, Spec: spec}, []Hint{HintPullNever, ConfigHint(KindSecret, "db")}},
		"Deployment": {
			&appsv1.Deployment{ObjectMeta: meta, Spec: appsv1.DeploymentSpec{Template: corev1.PodTemplateSpec{Spec: spec}}},
			[]Hint{HintPullNever, ConfigHint(KindSecret, "db")},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			row := rowOf(t, tt.obj, 1)
			old := *row
			old.Index = []string{NodeIndex("n1"), LabelIndex("app", "web")}
			for _, hint := range all {
				if got, want := MayHave(row, hint), slices.Contains(tt.want, hint); got != want {
					t.Errorf("MayHave(%q) = %t, want %t", hint, got, want)
				}
				if !MayHave(&old, hint) {
					t.Errorf("MayHave(%q) = false for a row written by an older build", hint)
				}
			}
		})
	}
}
