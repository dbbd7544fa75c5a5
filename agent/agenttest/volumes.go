package agenttest

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A volumeWithState is a PersistentVolume and its state at the same index of the log.
type volumeWithState struct {
	*corev1.PersistentVolume
	state *storage.VolumeState
}

func allVolumes(store *state.Store) (out []volumeWithState) {
	if store != nil {
		store.Read(func(view state.View) { out = volumesIn(view) })
	}
	return out
}

// volumesIn returns the volumes in a view. It skips rows that cannot be decoded, because another
// check reports them.
func volumesIn(view state.View) (out []volumeWithState) {
	for _, row := range view.List(object.KindPersistentVolume, "", "") {
		v, err := read[corev1.PersistentVolume](row)
		if err != nil {
			continue
		}
		if s, err := object.VolumeStateOf(view, v); err == nil {
			out = append(out, volumeWithState{v, s})
		}
	}
	return out
}
