package spec

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/apifields"
)

func TestMarshalWritesSetFieldsInManifestOrder(t *testing.T) {
	t.Parallel()
	amounts := corev1.ResourceList{corev1.ResourceMemory: apifields.Quantity("1024Mi")}
	main := corev1.Container{
		Name: "task", Image: "app", Env: []corev1.EnvVar{{Name: "EMPTY"}},
		Resources: corev1.ResourceRequirements{Requests: amounts, Limits: amounts},
	}
	volumes := Mount(&main, []MountedVolume{{Claim: "data", Path: "/data", ReadOnly: true}})
	job := NewJob(metav1.ObjectMeta{Name: "task"}, main, volumes)
	job.Labels = map[string]string{"name": "b", "app": "a"}

	got, err := Marshal(job)

	const want = `{"apiVersion":"batch/v1","kind":"Job","metadata":{"name":"task","labels":{"app":"a","name":"b"}},` +
		`"spec":{"template":{"metadata":{},"spec":{"restartPolicy":"Never","containers":[{"name":"task","image":"app",` +
		`"env":[{"name":"EMPTY","value":""}],"resources":{"requests":{"memory":"1024Mi"},"limits":{"memory":"1024Mi"}},` +
		`"volumeMounts":[{"name":"data","mountPath":"/data","readOnly":true}]}],` +
		`"volumes":[{"name":"data","persistentVolumeClaim":{"claimName":"data"}}]}}}}`
	if err != nil || string(got) != want {
		t.Errorf("Marshal = %s, %v\nwant %s", got, err, want)
	}
}

func TestReplicaCountDoesNotWrapAround(t *testing.T) {
	t.Parallel()
	if d, err := NewDeployment(metav1.ObjectMeta{}, 1<<32+1, corev1.PodSpec{}); err == nil {
		t.Errorf("the Deployment has %d replicas, want an error", *d.Spec.Replicas)
	}
}
