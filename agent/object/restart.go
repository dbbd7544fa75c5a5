package object

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
)

// A client restarts a workload by changing an annotation of its template. After a rollback that is the
// failed template, which would run again. A Compose service keeps its template instead, and records the
// restart in its own annotations. Its controller then replaces the Pods that lack this record.

// IsRolledBackService reports whether a workload is a Compose service that runs an earlier revision,
// because its template has failed.
func IsRolledBackService(workload Object) bool {
	target := kind.JSONAnnotation[RollbackTarget](workload, AnnotationRollbackTarget)
	if target == nil || target.By != ByRollback {
		return false
	}
	template, _ := PodTemplateOf(workload)
	return release.IsService(workload.GetNamespace(), template.Meta)
}

// RedirectRestart turns the restart of a rolled-back service into one of the revision that runs. It leaves
// any other change from old to next as it is.
func RedirectRestart(old, next Object) {
	if !IsRolledBackService(old) || !IsRolledBackService(next) {
		return
	}
	before, _ := PodTemplateOf(old)
	after, _ := PodTemplateOf(next)
	if ProgramHash(before) != ProgramHash(after) {
		return
	}

	for _, key := range restartAnnotations {
		requested := after.Meta.Annotations[key]
		if requested != "" && requested != before.Meta.Annotations[key] {
			next.GetAnnotations()[AnnotationRestarted] = requested
			after.Meta.Annotations = maps.Clone(before.Meta.Annotations)
			return
		}
	}
}

// RestartOf returns the restart that RedirectRestart has recorded during the present rollback, or "".
func RestartOf(workload Object) string {
	restart := workload.GetAnnotations()[AnnotationRestarted]
	if restart == "" || !IsRolledBackService(workload) {
		return ""
	}
	return restart
}

// MarkRestarted records that a new Pod follows the last restart of its workload.
func MarkRestarted(pod *corev1.Pod, workload Object) {
	if restart := RestartOf(workload); restart != "" {
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, AnnotationRestarted, restart)
	}
}
