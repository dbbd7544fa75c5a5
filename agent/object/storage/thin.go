package storage

import storagev1 "k8s.io/api/storage/v1"

const (
	// AnnotationThin is "true" on a claim whose mirrored volume need not be reserved in full. It is
	// read only when the volume is created.
	AnnotationThin = "skein.dev/thin"
	// AnnotationAutomatic is "true" on a StorageClass that mirrors volumes without being asked; see
	// IsAutomatic.
	AnnotationAutomatic = "skein.dev/automatic"
)

// IsAutomatic reports whether a class stands in for having no class. Its volumes are thin, and no
// smaller than a directory would be. Where a mirror is impossible, they are directories. c may be nil.
func IsAutomatic(c *storagev1.StorageClass) bool {
	return c != nil && c.Provisioner == MirroredProvisioner && c.Annotations[AnnotationAutomatic] == "true"
}
