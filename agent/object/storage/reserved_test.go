package storage

import (
	"maps"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestReservedBytes(t *testing.T) {
	t.Parallel()
	labels := map[string]string{"app.kubernetes.io/part-of": "shop", "app.kubernetes.io/component": "data"}
	helm := map[string]string{"app.kubernetes.io/managed-by": "Helm"}
	maps.Copy(helm, labels)
	for name, tt := range map[string]struct {
		labels      map[string]string
		defaultSize string
		inProject   bool
		size, want  string
	}{
		"default size":                  {nil, "10Gi", false, "10Gi", "0"},
		"default size, then resized":    {labels, "10Gi", true, "50G", "50G"},
		"enlarged by a move":            {nil, "19Gi", false, "19Gi", "0"},
		"invalid annotation":            {nil, "large", false, "10Gi", "10Gi"},
		"explicit size":                 {labels, "none", true, "10Gi", "10Gi"},
		"older converter":               {labels, "", true, "10Gi", "0"},
		"older converter, given size":   {labels, "", true, "50G", "50G"},
		"same labels outside a project": {labels, "", false, "10Gi", "10Gi"},
		"chart in a project":            {helm, "", true, "10Gi", "10Gi"},
		"plain claim in a project":      {nil, "", true, "10Gi", "10Gi"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Labels: tt.labels}}
			if tt.defaultSize != "" {
				claim.Annotations = map[string]string{AnnotationDefaultSize: tt.defaultSize}
			}
			claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(tt.size)}
			want := resource.MustParse(tt.want)
			if got := ReservedBytes(claim, tt.inProject); got != want.Value() {
				t.Errorf("got %d, want %s", got, tt.want)
			}
		})
	}
}
