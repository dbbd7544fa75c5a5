package view

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
)

// with returns a copy of a label or annotation map in which key is set.
func with(set map[string]string, key, value string) map[string]string {
	out := make(map[string]string, len(set)+1)
	maps.Copy(out, set)
	out[key] = value
	return out
}

func isSkeinAnnotation(key string) bool { return strings.HasPrefix(key, "skein.dev/") }

// terraformManager is the field manager of the typed resources of Terraform's and OpenTofu's
// Kubernetes provider.
const terraformManager = "HashiCorp"

func managedByTerraform(obj object.Object) bool {
	return slices.ContainsFunc(obj.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool { return e.Manager == terraformManager })
}

// addedByCluster reports whether the cluster set an annotation of obj, rather than a client.
func addedByCluster(obj object.Object, key, value string) bool {
	marker := key == object.AnnotationConfig && value == object.ConfigLive || key == core.AnnotationAPIToken
	if !marker && !object.IsClusterAnnotation(key) {
		return false
	}
	field := []byte(`"f:` + key + `"`)
	return !slices.ContainsFunc(obj.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool {
		return e.FieldsV1 != nil && bytes.Contains(e.FieldsV1.GetRawBytes(), field)
	})
}

// hidesAnnotations reports whether the client that manages an object would treat the cluster's
// annotations as drift. Terraform's plans would never be empty, and some operators would recreate
// their StatefulSets at every sync.
func hidesAnnotations(obj object.Object) bool {
	return managedByTerraform(obj) || obj.GetAnnotations()[apps.AnnotationOperated] != ""
}

// hideAnnotations removes the annotations that the cluster added, if hidesAnnotations requires it.
func hideAnnotations(view object.Object) {
	if hidesAnnotations(view) {
		maps.DeleteFunc(view.GetAnnotations(), func(key, value string) bool { return addedByCluster(view, key, value) })
	}
}

// restoreAnnotations copies the annotations of old to next that a client dropped because it does
// not know them.
//
// The cluster's own annotations are always restored. A client that kept one of them has edited the
// annotations, so its other removals are deliberate. Any other client has replaced them all, and
// the markers that the workload got on creation are restored too. "kubectl rollout undo" takes the
// annotations from a ReplicaSet, which has none of skein's, so all of those are restored.
func restoreAnnotations(next, old object.Object) {
	annotations := next.GetAnnotations()
	edited := false
	for key := range annotations {
		edited = edited || object.IsClusterAnnotation(key) && !hidesAnnotations(old)
	}
	_, undo := annotations[annotationRevision]
	for key, value := range old.GetAnnotations() {
		if _, kept := annotations[key]; kept || key == object.AnnotationSubmitted || key == core.AnnotationUnused {
			continue
		}
		marker := key == object.AnnotationConfig || key == core.AnnotationAPIToken
		if hidesAnnotations(old) { // the client saw, and removed, any marker that was not hidden
			marker = addedByCluster(old, key, value)
		}
		if object.IsClusterAnnotation(key) || !edited && (marker || undo && isSkeinAnnotation(key)) {
			if annotations == nil {
				annotations = map[string]string{}
			}
			annotations[key] = value
		}
	}
	next.SetAnnotations(annotations)
}
