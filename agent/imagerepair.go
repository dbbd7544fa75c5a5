package agent

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/image"
)

// announceImageRebuild records an Event if the containers have lost their root filesystems.
func (a *Agent) announceImageRebuild() {
	store, ok := a.store.(*image.Store)
	if !ok || store.Rebuilt() == "" {
		return
	}

	a.node.Event(corev1.EventTypeWarning, "ImageStoreRebuilt", "the image store was damaged and has been rebuilt; check this node's disk; "+
		"files that containers wrote outside their volumes are kept in "+store.Rebuilt()+" for at least seven days")
}
