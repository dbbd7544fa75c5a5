package deployment

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// maxCopiedAnnotations limits the bytes of annotations that a Revision copies from its Deployment.
const maxCopiedAnnotations = 64 << 10

// isSkeinSetting reports whether an annotation of a Deployment configures skein.
func isSkeinSetting(key string) bool {
	return strings.HasPrefix(key, "skein.dev/") && !object.IsStateAnnotation(key)
}

// settingsOf returns the settings of a Deployment that its requested Revision records.
func settingsOf(d *appsv1.Deployment) *apps.RevisionDeployment {
	out := &apps.RevisionDeployment{Selector: d.Spec.Selector, MinReadySeconds: d.Spec.MinReadySeconds}
	room := maxCopiedAnnotations
	for _, key := range slices.Sorted(maps.Keys(d.Annotations)) {
		size := len(key) + len(d.Annotations[key])
		own := isSkeinSetting(key) || object.IsStateAnnotation(key) && key != object.AnnotationSubmitted
		if own || key == corev1.LastAppliedConfigAnnotation || key == object.AnnotationCause || size > room {
			continue
		}
		if out.Annotations == nil {
			out.Annotations = map[string]string{}
		}
		out.Annotations[key] = d.Annotations[key]
		room -= size
	}
	return withSkeinSettings(out, d)
}

// withSkeinSettings returns recorded with the skein.dev settings that users have given d. It returns
// recorded itself, which may be nil, if nothing changes.
//
// Every Revision has the current ones. A rollback through the Kubernetes API copies the annotations
// of an old Revision to the Deployment, and must not change how skein treats the Deployment.
func withSkeinSettings(recorded *apps.RevisionDeployment, d *appsv1.Deployment) *apps.RevisionDeployment {
	var out apps.RevisionDeployment
	if recorded != nil {
		out = *recorded
	}
	annotations := map[string]string{}
	for key, value := range out.Annotations {
		if !isSkeinSetting(key) {
			annotations[key] = value
		}
	}
	for key, value := range d.Annotations {
		if isSkeinSetting(key) && !object.AddedByCluster(d, key) {
			annotations[key] = value
		}
	}
	if maps.Equal(annotations, out.Annotations) {
		return recorded
	}

	out.Annotations = annotations
	if len(annotations) == 0 {
		out.Annotations = nil
	}
	return &out
}

// isDescribed reports whether the Deployment's change cause and settings apply to rev. Users may set
// the cause before or after they make a change, so it applies to whichever Revision is requested at
// the time.
func (e *rollout) isDescribed(rev *revision) bool {
	if e.rollback.By == object.ByUndo {
		return rev == e.current
	}
	return rev == e.requested
}

// hasNewIgnored reports whether the ignored fields of the Deployment's template must be copied to
// rev. They do not change the hash, but kubectl and Helm find the current ReplicaSet by comparing
// whole templates.
func (e *rollout) hasNewIgnored(rev *revision) bool {
	return rev == e.requested && !equality.Semantic.DeepEqual(rev.ignored, ignoredOf(&e.d.Spec.Template))
}

// ignoredOf returns the ignored fields of a template, or nil if it has none.
func ignoredOf(t *corev1.PodTemplateSpec) *podspec.Ignored {
	ignored := podspec.IgnoredOf(&t.ObjectMeta, &t.Spec)
	if reflect.ValueOf(&ignored).Elem().IsZero() {
		return nil
	}
	return &ignored
}

// settingsFor returns what an existing Revision should record.
func (e *rollout) settingsFor(rev *revision) *apps.RevisionDeployment {
	if e.isDescribed(rev) {
		return settingsOf(e.d)
	}
	return withSkeinSettings(rev.settings, e.d)
}

// hasNewSettings reports whether the Deployment's change cause or settings must be copied to rev.
func (e *rollout) hasNewSettings(rev *revision) bool {
	cause := e.d.Annotations[object.AnnotationCause]
	return cause != "" && cause != rev.cause && e.isDescribed(rev) || !reflect.DeepEqual(e.settingsFor(rev), rev.settings) || e.hasNewIgnored(rev)
}

// updateSettings copies the Deployment's change cause and settings to a Revision.
func (e *rollout) updateSettings(rev *revision, obj *object.Revision) {
	if !e.hasNewSettings(rev) {
		return
	}
	if cause := e.d.Annotations[object.AnnotationCause]; cause != "" && e.isDescribed(rev) {
		object.SetCause(obj, cause)
	}
	obj.Spec.Deployment = e.settingsFor(rev)
	if e.hasNewIgnored(rev) {
		object.CopyIgnored(obj, e.d)
	}
}
