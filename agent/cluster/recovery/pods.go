package recovery

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// preparePods keeps the Pods of all namespaces from starting on other data than their volumes have now. A Pod
// records where its volumes were when it was scheduled.
func (p *preparation) preparePods() error {
	for _, row := range p.Store.List(object.KindPod, "", "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		if !isUnfinished(pod) {
			continue
		}

		if err := p.preparePod(pod); err != nil {
			return err
		}
	}
	return nil
}

func (p *preparation) preparePod(pod *corev1.Pod) error {
	key := object.KeyOf(pod)
	if pod.Spec.NodeName == p.Node && p.Local.Index() > 0 {
		if local, exists := p.Local.Get(key); !exists || local.UID != string(pod.UID) { // it was deleted since
			return p.remove(key)
		}
	}

	volumes := core.PodVolumesOf(pod.Annotations)
	changed := false
	for claim, bound := range volumes {
		row, exists := p.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: bound.ID})
		if !exists || bound.Manual != nil {
			continue
		}
		pv, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return err
		}

		ownership := storage.OwnershipOf(pv)
		if ownership.Mirrored != bound.Mirrored { // see followConversion
			return p.remove(key)
		}
		if bound.New && !ownership.New { // its node would replace data that has moved with an empty directory
			bound.New = false
			volumes[claim] = bound
			changed = true
		}
	}
	if !changed {
		return nil
	}

	if err := core.SetPodVolumes(pod, volumes); err != nil {
		return err
	}
	return p.put(pod)
}
