package object

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestPinRecordsFirstPodDigests(t *testing.T) {
	a := "sha256:" + strings.Repeat("a", 64)
	b := "sha256:" + strings.Repeat("b", 64)
	pod := &corev1.Pod{Spec: corev1.PodSpec{InitContainers: []corev1.Container{{Name: "init"}}, Containers: []corev1.Container{{Name: "main"}}}}
	pod.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: "init", ImageID: a}}
	rev := &Revision{}
	if Pin(rev, pod) || len(rev.Annotations) > 0 {
		t.Fatalf("pinned before all containers ran: %v", rev.Annotations)
	}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", ImageID: b}}
	if !Pin(rev, pod) || Pins(rev.Annotations)["init"] != a || Pins(rev.Annotations)["main"] != b {
		t.Fatalf("got annotations %v, want both digests", rev.Annotations)
	}
	// A Pod that has not run uses its Revision's digest, and a Pod that has run keeps its own. Pods
	// without a Revision resolve the tag.
	controller := true
	ownedPod := func(kind string, status ...corev1.ContainerStatus) *corev1.Pod {
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Annotations: rev.Annotations, OwnerReferences: []metav1.OwnerReference{{Kind: kind, Controller: &controller}}},
			Status:     corev1.PodStatus{ContainerStatuses: status},
		}
	}
	tests := map[string]struct {
		pod  *corev1.Pod
		want string
	}{
		"new":                {ownedPod(KindRevision), b},
		"ran another digest": {ownedPod(KindRevision, corev1.ContainerStatus{Name: "main", ImageID: a}), a},
		"not started":        {ownedPod(KindRevision, corev1.ContainerStatus{Name: "main"}), b},
		"bare Pod":           {&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: rev.Annotations}}, ""},
		"other owner":        {ownedPod("Job"), ""},
	}
	for name, tt := range tests {
		if got := PinnedImage(tt.pod, "main"); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
	if got := Pins(map[string]string{AnnotationImages: `{"main":"latest","x":"` + a + `"}`}); len(got) != 1 {
		t.Errorf("Pins = %v, want only the valid digest", got)
	}
}
