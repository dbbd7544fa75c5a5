package manifest

import (
	"maps"
	"slices"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
)

// Custom objects and their definitions are restored as they were stored, and are not parsed as
// manifests. A custom object may predate its schema, and converting it would require a webhook that
// is not running yet.

// IsExtension reports whether s is a custom object or a CustomResourceDefinition.
func (s *Saved) IsExtension() bool {
	return object.IsCustom(s.Kind.Name) || s.Kind.Name == object.KindCustomResourceDefinition
}

// copyExtension returns a copy of the saved object. Its host claims are those of old, which may be
// nil; the store decides which of the saved claims apply.
func (s *Saved) copyExtension(old metav1.Object) object.Object {
	next := clone(s.original)
	if c, ok := next.(*object.Custom); ok {
		c.SchemaID = "" // readers prune and default it by the current schema
	}
	next.SetResourceVersion("")
	next.SetOwnerReferences(nil)
	annotations := map[string]string{}
	maps.Copy(annotations, next.GetAnnotations())
	delete(annotations, ingress.AnnotationClaims)
	if old != nil && old.GetAnnotations()[ingress.AnnotationClaims] != "" {
		annotations[ingress.AnnotationClaims] = old.GetAnnotations()[ingress.AnnotationClaims]
	}
	next.SetAnnotations(annotations)
	return next
}

// createExtension implements Create. A custom object keeps its UID, generation, age and status,
// because operators record them and would otherwise treat the object as new.
func (s *Saved) createExtension(uid string, now time.Time) object.Object {
	next := s.copyExtension(nil)
	if d, ok := next.(*apiextensionsv1.CustomResourceDefinition); ok {
		d.UID = types.UID(uid)
		d.Generation = 1
		d.CreationTimestamp = metav1.NewTime(now.UTC().Truncate(time.Second))
		d.Status = apiextensionsv1.CustomResourceDefinitionStatus{}
		s.Kind.RestoreStatus(d, s.original)
	}
	return next
}

// updateExtension implements Update.
func (s *Saved) updateExtension(old object.Object) (object.Object, string, error) {
	next := s.copyExtension(old)
	inheritMeta(next, old)
	switch next := next.(type) {
	case *apiextensionsv1.CustomResourceDefinition:
		saved := next.Status.StoredVersions
		object.KeepStatus(next, old)
		for _, version := range saved {
			if !slices.Contains(next.Status.StoredVersions, version) {
				next.Status.StoredVersions = append(next.Status.StoredVersions, version)
			}
		}
	case *object.Custom:
		// The live status is kept, unless it has the form of another version.
		if live := old.(*object.Custom); live.APIVersion == next.APIVersion {
			delete(next.Content, "status")
			if live.Content["status"] != nil {
				next.Content["status"] = live.Content["status"]
			}
		}
	}
	action, err := finishUpdate(next, old)
	if action == Configured {
		next.SetManagedFields(s.original.GetManagedFields())
	}
	return next, action, err
}
