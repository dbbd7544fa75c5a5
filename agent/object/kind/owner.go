package kind

import (
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// controllers maps the kinds whose controllers are built in to their API versions.
var controllers = map[string]string{
	"Pod": "v1", "ReplicationController": "v1", "Service": "v1", "Endpoints": "v1",
	"Deployment": "apps/v1", "StatefulSet": "apps/v1", "DaemonSet": "apps/v1", "ReplicaSet": "apps/v1",
	"Job": "batch/v1", "CronJob": "batch/v1", "NetworkPolicy": "networking.k8s.io/v1", "Revision": Group,
}

// InGroup reports whether ref refers to the API group of apiVersion. The versions may differ. A
// reference without an API version matches every group.
func InGroup(ref *metav1.OwnerReference, apiVersion string) bool {
	group := func(v string) string { return v[:strings.IndexByte(v, '/')+1] }
	return ref.APIVersion == "" || group(ref.APIVersion) == group(apiVersion)
}

// BuiltinController returns the controller of obj if skein implements the controller's kind, and
// nil otherwise.
func BuiltinController(obj metav1.Object) *metav1.OwnerReference {
	ref := metav1.GetControllerOfNoCopy(obj)
	if ref == nil {
		return nil
	}
	if version, ok := controllers[ref.Kind]; !ok || !InGroup(ref, version) {
		return nil
	}
	return ref
}
