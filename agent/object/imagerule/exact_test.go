package imagerule

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

func TestPodsWithDataNeedTheirExactImage(t *testing.T) {
	for name, tt := range map[string]struct {
		source  corev1.VolumeSource
		digests string
		want    bool
	}{
		"claim":           {source: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}, want: true},
		"host path":       {source: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv"}}, want: true},
		"NFS":             {source: corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{}}, want: true},
		"Compose service": {digests: `{"app": "sha256:1"}`, want: true},
		"scratch space":   {source: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
	} {
		pod := &corev1.Pod{}
		pod.Annotations = map[string]string{object.AnnotationImageDigests: tt.digests}
		pod.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: tt.source}}
		pod.Spec.Containers = []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "v"}}}}

		if got := NeedsExact(pod); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}
