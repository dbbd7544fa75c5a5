package releases

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

func TestClaimsOfNewReplicasAreProtected(t *testing.T) {
	replicas := int32(3)
	d := &appsv1.Deployment{Spec: appsv1.DeploymentSpec{Replicas: &replicas}}
	d.Spec.Template.Annotations = map[string]string{mountopts.Annotation: "own:per-replica"}
	for _, name := range []string{"own", "shared"} {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		d.Spec.Template.Spec.Volumes = append(d.Spec.Template.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}

	mounts := object.Mounts{Claims: map[string]bool{"own": true, "shared": true}}
	addReplicaClaims(mounts, plan.Objects{d})
	if diff := cmp.Diff([]string{"own", "own.1", "own.2", "shared"}, mounts.WritableClaims()); diff != "" {
		t.Error(diff)
	}
}
