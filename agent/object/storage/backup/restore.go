package backup

// Annotations that mark the objects of an unfinished restore. They do not have the skein.dev prefix,
// so that a user can remove them to abandon the restore.
const (
	// AnnotationRestoring holds a claim while a restore replaces its data and that of other claims.
	// No Pod that uses the claim is scheduled. The value is the ID of the backup.
	AnnotationRestoring = "backup.skein.dev/restoring"
	// AnnotationStoppedReplicas is the number of replicas that a workload had before a restore scaled
	// it to zero.
	AnnotationStoppedReplicas = "backup.skein.dev/stopped-replicas"
)

// FormatRestoring is the first stored format whose builds honor AnnotationRestoring.
const FormatRestoring = 13
