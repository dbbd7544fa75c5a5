package storage

import (
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object/kind"
)

// driverFinalizers are the prefixes of the finalizers that Kubernetes' storage controllers set.
var driverFinalizers = []string{"kubernetes.io/", "external-provisioner.volume.kubernetes.io/", "snapshot.storage.kubernetes.io/", "external-attacher/"}

// dropDriverFinalizers removes the finalizers that an exported claim or volume has from its former
// cluster. No controller would remove them, and skein protects storage that is in use without them.
func dropDriverFinalizers(obj kind.Object) {
	if len(obj.GetFinalizers()) == 0 {
		return
	}
	obj.SetFinalizers(slices.DeleteFunc(slices.Clone(obj.GetFinalizers()), func(name string) bool {
		return slices.ContainsFunc(driverFinalizers, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	}))
}
