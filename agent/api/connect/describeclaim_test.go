package connect_test

import (
	"regexp"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestDescribeClaimListsPods(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}})
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "p"}, Spec: corev1.PodSpec{NodeName: "n1"}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	w.Put(pod)
	text, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "pvc", Name: "data"}})
	if err != nil || !regexp.MustCompile(`Used by:? +pod/db`).MatchString(text.GetText()) {
		t.Errorf(`Describe() = %s, %v; want pod/db under "Used by"`, text.GetText(), err)
	}
}
