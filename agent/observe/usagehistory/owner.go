package usagehistory

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/observe/usageseries"
	"github.com/skein-dev/skein/consensus/state"
)

// OwnerOf returns the owner under which a Pod's usage is recorded.
func OwnerOf(row *state.Row) string {
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return ""
	}
	switch owner := object.BuiltinController(pod); {
	case owner == nil:
		return row.UID
	case owner.Kind == object.KindRevision:
		return usageseries.RevisionOwner(row.Key.Namespace, owner.Name)
	default:
		return string(owner.UID)
	}
}
