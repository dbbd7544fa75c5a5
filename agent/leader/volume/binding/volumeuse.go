package binding

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling"
)

// claimInUse reports whether a scheduled Pod uses a claim. The first call in a pass reads all Pods.
func (p *pass) claimInUse(namespace, name string) bool {
	if p.inUse == nil {
		p.inUse = p.claimsInUse()
	}
	return p.inUse[namespace+"/"+name]
}

// claimsInUse returns the NAMESPACE/NAME keys of the claims that scheduled Pods use.
func (p *pass) claimsInUse() map[string]bool {
	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	inUse := map[string]bool{}
	for _, pod := range p.term.Cache.Pods {
		if !pod.Holds() {
			continue
		}
		for _, claim := range pod.Shape.Claims {
			inUse[strings.TrimSuffix(claim, scheduling.OwnClaim)] = true
		}
	}
	return inUse
}

// recordUse records when a volume was last used, so that the data's age can be reported when a Pod
// uses the volume again. It reports whether pv changed.
func (p *pass) recordUse(pv *corev1.PersistentVolume) bool {
	inUse := p.claimInUse(pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name)
	return storage.RecordVolumeUse(pv, inUse, p.now)
}

// recordFirstUse clears a volume's New flag once a container that mounts it has started. It reports
// whether pv changed.
func (p *pass) recordFirstUse(pv *corev1.PersistentVolume) (bool, error) {
	ownership := storage.OwnershipOf(pv)
	if !ownership.New {
		return false, nil
	}

	claim := pv.Spec.ClaimRef.Name
	started, err := p.anyLocalPod(pv, func(pod *corev1.Pod) bool {
		bound, err := core.PodVolumeOf(pod, claim)
		return err == nil && bound.ID == pv.Spec.CSI.VolumeHandle && core.StartedWith(pod, claim)
	})
	if err != nil || !started {
		return false, err
	}

	ownership.New = false
	storage.SetOwnership(pv, ownership)
	return true, nil
}

// mounted reports whether an unfinished Pod on the volume's node uses the volume.
func (p *pass) mounted(pv *corev1.PersistentVolume) (bool, error) {
	return p.anyLocalPod(pv, func(pod *corev1.Pod) bool {
		return core.UsesVolume(pod, pv.Spec.CSI.VolumeHandle) && !core.PodFinished(pod)
	})
}

// anyLocalPod reports whether a Pod on a volume's node and in its claim's namespace matches.
func (p *pass) anyLocalPod(pv *corev1.PersistentVolume, matches func(*corev1.Pod) bool) (bool, error) {
	onNode := object.NodeIndex(storage.VolumeNode(pv))
	for _, row := range p.term.Store.List(object.KindPod, pv.Spec.ClaimRef.Namespace, onNode) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return false, err
		}
		if matches(pod) {
			return true, nil
		}
	}
	return false, nil
}
