package binding

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// lease makes a bound Pod run under a lease if one of its claims fails over automatically. Only a
// lease guarantees that the Pod has stopped on a lost node.
func (b *Transaction) lease(pod *corev1.Pod) error {
	if b.Format() < storage.FormatVolumeCopies {
		return nil
	}
	podVolumes := map[string]core.PodVolume{}
	leased := false
	for _, name := range core.Claims(pod) {
		claim, _, err := b.claim(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pod.Namespace, Name: name})
		if err != nil {
			return err
		}
		if podVolumes[name], err = core.PodVolumeOf(pod, name); err != nil {
			return err
		}
		if _, automatic := storage.FailoverAfter(claim); automatic {
			v := podVolumes[name]
			v.Leased, leased = true, true
			podVolumes[name] = v
		}
	}
	if !leased {
		return nil
	}
	return core.SetPodVolumes(pod, podVolumes)
}
