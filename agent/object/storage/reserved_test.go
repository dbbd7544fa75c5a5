package storage

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestReservedBytes(t *testing.T) {
	for name, tt := range map[string]struct{ defaultSize, size, want string }{
		"default size":               {"10Gi", "10Gi", "0"},
		"default size, then resized": {"10Gi", "50G", "50G"},
		"enlarged by a move":         {"19Gi", "19Gi", "0"},
		"invalid annotation":         {"large", "10Gi", "10Gi"},
		"explicit size":              {"none", "10Gi", "10Gi"},
		"plain claim":                {"", "10Gi", "10Gi"},
	} {
		t.Run(name, func(t *testing.T) {
			claim := &corev1.PersistentVolumeClaim{}
			if tt.defaultSize != "" {
				claim.Annotations = map[string]string{AnnotationDefaultSize: tt.defaultSize}
			}
			claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(tt.size)}
			want := resource.MustParse(tt.want)
			if got := ReservedBytes(claim); got != want.Value() {
				t.Errorf("got %d, want %s", got, tt.want)
			}
		})
	}
}
