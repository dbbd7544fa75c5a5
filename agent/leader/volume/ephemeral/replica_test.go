package ephemeral_test

import (
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

func TestEachReplicaKeepsItsOwnClaim(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		perReplica := func(d *appsv1.Deployment) {
			d.Spec.Template.Annotations = map[string]string{mountopts.Annotation: "v:per-replica"}
			d.Spec.Template.Spec.Volumes = []corev1.Volume{{
				Name: "v", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}},
			}}
		}
		check := func(when string, want ...string) {
			t.Helper()
			w.Settle()
			var got []string
			for _, p := range w.Pods() {
				if p.Spec.NodeName != "" {
					got = append(got, p.Spec.Volumes[0].PersistentVolumeClaim.ClaimName)
				}
			}

			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Errorf("%s: the running Pods use the claims %v, want %v", when, got, want)
			}
		}
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Settle()
		claim := func(name string) *corev1.PersistentVolumeClaim {
			return leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.MustGet(w, leadertest.ClaimKey(name)))
		}
		model := claim("data")
		model.Annotations = map[string]string{storage.AnnotationMirrored: "false"}
		w.Put(model)
		w.Deploy("web", 3, "web:v1", leadertest.Recreate, perReplica)
		check("at first", "data", "data.1", "data.2")
		if got := claim("data.2").Annotations; got[storage.AnnotationMirrored] != "false" {
			t.Errorf("replica 2 has the annotations %v, want it to decline a mirror as replica 0 does", got)
		}
		volume := w.VolumeOf("data.2").Name
		w.EditDeployment("web", func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "web:v2" })
		check("after an update", "data", "data.1", "data.2")
		if got := w.VolumeOf("data.2").Name; got != volume {
			t.Errorf("replica 2 has the volume %s after an update, want %s", got, volume)
		}
		w.EditDeployment("web", leadertest.Replicas(1))
		check("after scaling down", "data")
	})
}
