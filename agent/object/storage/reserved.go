package storage

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// AnnotationDefaultSize marks a claim whose size the Compose converter chose because the Compose
// file specifies no size. Its value is the chosen size, or "none" if the file does specify a size.
// The key does not have the skein.dev prefix, because older builds reject unknown annotations with
// that prefix.
const AnnotationDefaultSize = "compose.skein.dev/default-size"

// ReservedBytes returns how much disk space the scheduler reserves for a claim: its requested
// size, or 0 while it still requests a default size. inProject reports whether the
// claim's namespace was created from a Compose file.
func ReservedBytes(c *corev1.PersistentVolumeClaim, inProject bool) int64 {
	size := c.Spec.Resources.Requests.Storage()
	text, annotated := c.Annotations[AnnotationDefaultSize]
	if !annotated && inProject && isLegacyComposeClaim(c) {
		text = legacyDefaultSize
	}
	if defaulted, err := resource.ParseQuantity(text); err == nil && size.Cmp(defaulted) == 0 {
		return 0
	}
	return size.Value()
}

// legacyDefaultSize is the default size of converters that do not set AnnotationDefaultSize.
const legacyDefaultSize = "10Gi"

// isLegacyComposeClaim reports whether a claim has the labels that older Compose converters set.
// Charts use the same labels, so the caller must also check that the namespace is a Compose
// project.
func isLegacyComposeClaim(c *corev1.PersistentVolumeClaim) bool {
	return c.Labels["app.kubernetes.io/part-of"] == c.Namespace &&
		c.Labels["app.kubernetes.io/component"] == "data" &&
		c.Labels["app.kubernetes.io/managed-by"] != "Helm"
}
