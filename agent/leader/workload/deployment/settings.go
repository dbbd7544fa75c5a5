package deployment

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
)

// maxCopiedAnnotations limits the bytes of annotations that a Revision copies from its Deployment.
const maxCopiedAnnotations = 64 << 10

// settingsOf returns the settings of a Deployment that its requested Revision records.
func settingsOf(d *appsv1.Deployment) *apps.RevisionDeployment {
	out := &apps.RevisionDeployment{Selector: d.Spec.Selector, MinReadySeconds: d.Spec.MinReadySeconds}
	room := maxCopiedAnnotations
	for _, key := range slices.Sorted(maps.Keys(d.Annotations)) {
		size := len(key) + len(d.Annotations[key])
		own := strings.HasPrefix(key, "skein.dev/") && key != object.AnnotationSubmitted
		if own || key == corev1.LastAppliedConfigAnnotation || key == object.AnnotationCause || size > room {
			continue
		}
		if out.Annotations == nil {
			out.Annotations = map[string]string{}
		}
		out.Annotations[key], room = d.Annotations[key], room-size
	}
	return out
}

// settings returns what the requested Revision should record, or nil during an upgrade.
func (e *rollout) settings() *apps.RevisionDeployment {
	if e.Format() < apps.FormatRevisionDeployment {
		return nil
	}
	return settingsOf(e.d)
}

// hasNewSettings reports whether the Deployment's change cause or settings must be copied to rev.
// Users may set the cause before or after they make a change, so it applies to whichever Revision is
// requested at the time.
func (e *rollout) hasNewSettings(rev *revision) bool {
	owner := e.requested
	if e.rollback.By == object.ByUndo {
		owner = e.current
	}
	if rev != owner {
		return false
	}
	cause, settings := e.d.Annotations[object.AnnotationCause], e.settings()
	return cause != "" && cause != rev.cause || settings != nil && !reflect.DeepEqual(settings, rev.settings)
}

// updateSettings copies the Deployment's change cause and settings to the Revision they apply to.
func (e *rollout) updateSettings(rev *revision, obj *object.Revision) {
	if !e.hasNewSettings(rev) {
		return
	}
	if cause := e.d.Annotations[object.AnnotationCause]; cause != "" {
		object.SetCause(obj, cause)
	}
	obj.Spec.Deployment = e.settings()
}
