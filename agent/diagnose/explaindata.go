package diagnose

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/printer"
	"github.com/skein-dev/skein/consensus/state"
)

// explainDeletedClaims adds to the story of a Pod, or of what makes Pods, that the data of a claim
// which they lack is kept.
func (f *facts) explainDeletedClaims(story *printer.Explanation, obj object.Object) {
	template, makes := object.PodTemplateOf(obj)
	if !makes || template.Spec == nil {
		return
	}
	for _, claim := range podspec.Claims(template.Spec) {
		key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: obj.GetNamespace(), Name: claim}
		if _, there := f.Cfg.Consensus.Store().Get(key); !there && f.keepsDataOf(key) {
			story.Add("data", story.Now, "Where its data is", fmt.Sprintf(
				"persistentvolumeclaim/%s was deleted, and its data is kept: \"skein volume undelete %s -n %s\" brings it back", claim, claim, key.Namespace))
		}
	}
}

// keepsDataOf tells whether the data of a deleted claim is kept.
func (f *facts) keepsDataOf(claim state.Key) bool {
	for _, obj := range f.All(object.KindPersistentVolume) {
		v, is := obj.(*corev1.PersistentVolume)
		if !is || v.DeletionTimestamp != nil || v.Spec.ClaimRef == nil || backend.ClaimOf(v) != claim {
			continue
		}
		if _, kept := storage.KeptUntil(v); kept {
			return true
		}
	}
	return false
}
