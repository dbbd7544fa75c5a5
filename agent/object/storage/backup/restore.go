package backup

import (
	"strconv"

	"github.com/skein-dev/skein/agent/object/kind"
)

// Annotations that mark the objects of an unfinished restore. They do not have the skein.dev prefix,
// so that a user can remove them to abandon the restore.
const (
	// AnnotationRestoring holds a claim while a restore replaces its data and that of other claims.
	// No Pod that uses the claim is scheduled. The value is the ID of the backup.
	AnnotationRestoring = "backup.skein.dev/restoring"
	// AnnotationRestoredFrom marks a claim that a restore has prepared. Its value is the backup ID. The
	// claim names a volume that does not exist yet, so the claim's Pods wait and no empty volume is
	// provisioned. Once the volume exists, a repeated restore treats the claim as restored.
	AnnotationRestoredFrom = "backup.skein.dev/restored-from"
	// AnnotationSetAside names the volume that a held claim had before the restore.
	AnnotationSetAside = "backup.skein.dev/set-aside"
	// AnnotationStoppedReplicas is the number of replicas that a workload had before a restore scaled
	// it to zero.
	AnnotationStoppedReplicas = "backup.skein.dev/stopped-replicas"
)

// StoppedReplicas returns the replicas of a workload that a restore has scaled to zero, or else 0.
// scale is the Scale of its kind, and may be nil.
func StoppedReplicas(obj kind.Object, scale func(kind.Object) **int32) int32 {
	text := obj.GetAnnotations()[AnnotationStoppedReplicas]
	if text == "" || scale == nil || *scale(obj) == nil || **scale(obj) != 0 {
		return 0
	}
	n, _ := strconv.ParseInt(text, 10, 32) // 0 if it is not a number
	return max(0, int32(n))
}
