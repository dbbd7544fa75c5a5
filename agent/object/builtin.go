package object

import (
	"bytes"
	"encoding/json"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// AnnotationBuiltin marks the objects that the leader creates because Kubernetes clients expect
// them.
const AnnotationBuiltin = "skein.dev/builtin"

// Names of the built-in ConfigMaps.
const (
	RootCAConfigMap         = "kube-root-ca.crt"                   // in every namespace
	AuthenticationConfigMap = "extension-apiserver-authentication" // in kube-system
)

// IsBuiltin reports whether the leader created an object for Kubernetes clients and no user has
// changed it. The skein API leaves such objects out of lists, quotas and backups.
func IsBuiltin(row *state.Row) bool {
	if !builtinName(row.Key) || !bytes.Contains(row.Body, []byte(AnnotationBuiltin)) {
		return false
	}
	var meta metav1.PartialObjectMetadata
	return json.Unmarshal(row.Body, &meta) == nil && HasBuiltinMeta(&meta)
}

// HasBuiltinMeta is like IsBuiltin for a decoded object.
func HasBuiltinMeta(obj metav1.Object) bool {
	return obj.GetAnnotations()[AnnotationBuiltin] != "" && len(obj.GetManagedFields()) == 0
}

func builtinName(key state.Key) bool {
	switch key.Kind {
	case KindConfigMap:
		return key.Name == RootCAConfigMap || key.Name == AuthenticationConfigMap
	case "gatewayclasses.gateway.networking.k8s.io":
		return key.Name == "skein"
	case KindServiceAccount:
		return key.Name == core.DefaultAccount
	case KindService, KindEndpointSlice:
		return key.Namespace == networking.APIServiceNamespace && key.Name == networking.APIServiceName
	}
	return false
}
