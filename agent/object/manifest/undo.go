package manifest

import (
	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
)

// endUndo makes the Deployment of a Compose service run its template with the current Secrets and
// ConfigMaps again. An undo keeps their earlier contents running until they change, so applying the
// undone version would otherwise have no effect. Other Deployments stay as they are, because their
// manifests need not include those objects. So does an automatic rollback, whose cause remains.
func endUndo(next, old object.Object) {
	d, ok := next.(*appsv1.Deployment)
	if !ok || d.Spec.Template.Annotations[object.AnnotationImageDigests] == "" {
		return
	}

	target := kind.JSONAnnotation[object.RollbackTarget](d, object.AnnotationRollbackTarget)
	if target != nil && target.By == object.ByUndo {
		delete(d.Annotations, object.AnnotationRollbackTarget)
		d.Generation = old.GetGeneration() + 1 // so that clients wait for the rollout
	}
}
