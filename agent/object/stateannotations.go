package object

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// IsStateAnnotation reports whether an annotation holds the cluster's own state, and is never a
// user's setting. Such an annotation is not part of the Kubernetes API, and has no effect in a
// template.
func IsStateAnnotation(key string) bool {
	switch key {
	case batch.AnnotationExtraRun, core.AnnotationExcusedExits, core.AnnotationExclusiveByNamespace, storage.AnnotationKeptFor, storage.AnnotationNamespaceSettings,
		backup.AnnotationRestoring, backup.AnnotationRestoredFrom, backup.AnnotationSetAside, backup.AnnotationStoppedReplicas, networking.AnnotationPodPorts:
		return true
	}
	return strings.HasPrefix(key, annotationPrefix) && (IsClusterAnnotation(key) || slices.Contains(storage.ClusterAnnotations, key))
}

// InheritedAnnotations returns the annotations that an object gets from its template. A template
// that was copied from another object may contain that object's state. The result is not nil.
func InheritedAnnotations(template map[string]string) map[string]string {
	out := make(map[string]string, len(template))
	maps.Copy(out, template)
	maps.DeleteFunc(out, func(key, _ string) bool { return IsStateAnnotation(key) })
	return out
}

// AddedByCluster reports whether the cluster, rather than a client, has set an annotation that obj
// has. That is true of all state, and of the settings that the cluster has filled in as defaults.
func AddedByCluster(obj metav1.Object, key string) bool {
	return IsStateAnnotation(key) || mayBeDefault(obj, key) && !wasWritten(obj, key)
}

// mayBeDefault reports whether the cluster gives objects like obj the setting that obj has.
func mayBeDefault(obj metav1.Object, key string) bool {
	switch key {
	case AnnotationConfig, core.AnnotationAPIToken:
		fromTemplate := len(obj.GetManagedFields()) == 0 && BuiltinController(obj) != nil
		return !fromTemplate && (key != AnnotationConfig || obj.GetAnnotations()[key] == ConfigLive)
	case networking.AnnotationGatewayPorts, mountopts.AnnotationReplica:
		return metav1.GetControllerOfNoCopy(obj) != nil
	}
	return false
}

// wasWritten reports whether a field manager owns an annotation of obj, or the last applied manifest
// has it.
func wasWritten(obj metav1.Object, key string) bool {
	field := "f:" + key
	for _, e := range obj.GetManagedFields() {
		if e.FieldsV1 == nil || !bytes.Contains(e.FieldsV1.GetRawBytes(), []byte(field)) {
			continue
		}
		var owned struct {
			Metadata struct {
				Annotations map[string]struct{} `json:"f:annotations"`
			} `json:"f:metadata"`
		}
		_ = json.Unmarshal(e.FieldsV1.GetRawBytes(), &owned) // an invalid entry owns nothing
		if _, ok := owned.Metadata.Annotations[field]; ok {
			return true
		}
	}
	text := obj.GetAnnotations()[AnnotationApplied]
	var applied struct{ Annotations []string }
	return strings.Contains(text, key) && json.Unmarshal([]byte(text), &applied) == nil && slices.Contains(applied.Annotations, key)
}
