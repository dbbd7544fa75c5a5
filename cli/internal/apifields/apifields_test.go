package apifields

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

type object = map[string]any

func TestEncode(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		value any
		want  object
	}{
		"zero structs":         {&appsv1.DaemonSet{}, object{}},
		"struct of empty maps": {corev1.Container{Name: "a", Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{}}}, object{"name": "a"}},
		"pointer to a struct":  {corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}, object{"emptyDir": object{}}},
		"pointer to zero":      {corev1.SecurityContext{RunAsUser: new(int64(0))}, object{"runAsUser": 0}},
		"required field":       {corev1.Sysctl{Name: "a"}, object{"name": "a", "value": ""}},
		"empty variable":       {corev1.EnvVar{Name: "A"}, object{"name": "A", "value": ""}},
		"empty file":           {&corev1.Secret{Data: map[string][]byte{"a": nil}}, object{"data": object{"a": ""}}},
		"spelled quantity":     {corev1.EmptyDirVolumeSource{SizeLimit: new(Quantity("1.5Gi"))}, object{"sizeLimit": "1.5Gi"}},
		"computed quantity":    {corev1.EmptyDirVolumeSource{SizeLimit: resource.NewQuantity(2048, resource.BinarySI)}, object{"sizeLimit": "2Ki"}},
	} {
		if diff := cmp.Diff(tt.want, Encode(tt.value)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}
