package binding

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// lease has a Pod that was bound run under a lease where the work on one of its claims goes on
// from a copy by itself: only then it is known to have ended on a node that is lost.
func (b *Transaction) lease(pod *corev1.Pod) error {
	if b.Format() < storage.FormatVolumeCopies {
		return nil
	}
	told := map[string]core.PodVolume{}
	leased := false
	for _, name := range core.Claims(pod) {
		claim, _, err := b.claim(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pod.Namespace, Name: name})
		if err != nil {
			return err
		}
		if told[name], err = core.PodVolumeOf(pod, name); err != nil {
			return err
		}
		if _, itself := storage.CopyAfter(claim); itself {
			v := told[name]
			v.Leased, leased = true, true
			told[name] = v
		}
	}
	if !leased {
		return nil
	}
	return core.SetPodVolumes(pod, told)
}
