package deployment

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

func TestOnlyWritableReplicaClaimsPreventSurge(t *testing.T) {
	for name, tt := range map[string]struct {
		digests, options string
		readOnly         bool
		surge            int
	}{
		"anonymous volume":   {digests: "{}", options: "data:per-replica", surge: 0},
		"read-only":          {digests: "{}", options: "data:per-replica", readOnly: true, surge: 1},
		"shared by replicas": {digests: "{}", options: "data:populate", surge: 1},
		"plain manifest":     {options: "data:per-replica", surge: 1},
	} {
		d := &appsv1.Deployment{}
		d.Spec.Replicas = new(int32(2))
		d.Spec.Template.Annotations = map[string]string{object.AnnotationImageDigests: tt.digests, mountopts.Annotation: tt.options}
		d.Spec.Template.Spec.Containers = []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "data", ReadOnly: tt.readOnly}}}}

		w := strategyOf(d)
		if w.surge != tt.surge || w.unavailable != 1-tt.surge || w.noOverlap != (tt.surge == 0) || w.surgesForMoves() {
			t.Errorf("%s: the strategy is %+v, want a surge of %d, also for moves", name, w, tt.surge)
		}
	}
}
