package statefulset_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

func TestClaimsInheritOwnersFromTemplate(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		owners := []metav1.OwnerReference{{APIVersion: "example.test/v1", Kind: "Queue", Name: "mq", UID: "mq", Controller: new(true)}}
		var template string
		w.PutStatefulSet("mq", 1, "mq:v1", leadertest.ClaimTemplate("1Gi"), func(s *appsv1.StatefulSet) {
			s.Spec.VolumeClaimTemplates[0].OwnerReferences = owners
			template = s.Spec.VolumeClaimTemplates[0].Name
		})
		w.Settle()
		claim := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.MustGet(w, leadertest.ClaimKey(template+"-mq-0")))
		if diff := cmp.Diff(owners, claim.OwnerReferences); diff != "" {
			t.Errorf("owners of the claim (-want +got):\n%s", diff)
		}
	})
}
