package rbac

import (
	"maps"

	"github.com/skein-dev/skein/agent/object/kind"
)

// AnnotationActive marks a binding that grants access. The cluster sets it on each new binding.
// Earlier releases stored bindings that had no effect, so their authors may not have reviewed them.
// Those bindings lack the annotation until an administrator activates them.
const AnnotationActive = "skein.dev/active"

// IsActive reports whether a binding grants access.
func IsActive(binding kind.Object) bool { return binding.GetAnnotations()[AnnotationActive] == "true" }

// SetActive activates or deactivates a binding. It replaces the annotation map, which may be shared.
func SetActive(binding kind.Object, active bool) {
	if IsActive(binding) == active {
		return
	}
	annotations := map[string]string{}
	maps.Copy(annotations, binding.GetAnnotations())
	delete(annotations, AnnotationActive)
	if active {
		annotations[AnnotationActive] = "true"
	}
	binding.SetAnnotations(annotations)
}
