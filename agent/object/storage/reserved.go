package storage

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// AnnotationDefaultSize marks a claim whose size the Compose converter chose because the Compose
// file specifies no size. Its value is the chosen size, or "none" if the file does specify a size.
const AnnotationDefaultSize = "compose.skein.dev/default-size"

// ReservedBytes returns how much disk space the scheduler reserves for a claim: its requested
// size, or 0 while it still requests a default size.
func ReservedBytes(c *corev1.PersistentVolumeClaim) int64 {
	size := c.Spec.Resources.Requests.Storage()
	if defaulted, err := resource.ParseQuantity(c.Annotations[AnnotationDefaultSize]); err == nil && size.Cmp(defaulted) == 0 {
		return 0
	}
	return size.Value()
}
