package view

import (
	"maps"
	"strings"

	"github.com/skein-dev/skein/agent/object"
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
		edited = edited || object.IsClusterAnnotation(key)
	}
	_, undo := annotations[annotationRevision]
	for key, value := range old.GetAnnotations() {
		if _, kept := annotations[key]; kept || key == object.AnnotationSubmitted || key == core.AnnotationUnused {
			continue
		}
		marker := key == object.AnnotationConfig || key == core.AnnotationAPIToken
		if object.IsClusterAnnotation(key) || !edited && (marker || undo && isSkeinAnnotation(key)) {
			if annotations == nil {
				annotations = map[string]string{}
			}
			annotations[key] = value
		}
	}
	next.SetAnnotations(annotations)
}
