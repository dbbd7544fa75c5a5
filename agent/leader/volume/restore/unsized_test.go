package restore_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/storage"
)

func TestUnsizedClaimNeedsRoomOnlyForItsData(t *testing.T) {
	for name, tt := range map[string]struct {
		size  int64
		warns bool
	}{
		"the default size, as in a backup file": {size: 10 * gib},
		"data that fits":                        {size: 2 * gib},
		"data that does not fit":                {size: 6 * gib, warns: true},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
					Namespace: "default", Name: "data", UID: "data", Annotations: map[string]string{storage.AnnotationDefaultSize: "10Gi"},
				}}
				claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
				claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("10Gi")}
				w.Put(claim)
				w.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"))
				w.Settle()
				for _, node := range leadertest.ThreeNodes {
					setFree(w, node, 5)
				}

				placement, err := w.Leader().PlaceRestore(w.Ctx, request("data", tt.size))
				if err != nil {
					t.Fatal(err)
				}
				if warns := len(placement.Warnings) > 0; warns != tt.warns {
					t.Errorf("with 5 GiB free: warnings = %q, want any: %t", placement.Warnings, tt.warns)
				}
			})
		})
	}
}
