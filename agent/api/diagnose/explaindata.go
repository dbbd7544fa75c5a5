package diagnose

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// explainDeletedClaims adds a note if a Pod or workload needs a claim that was deleted but whose
// data is still retained.
func (f *facts) explainDeletedClaims(explanation *printer.Explanation, obj object.Object) {
	template, ok := object.PodTemplateOf(obj)
	if !ok || template.Spec == nil {
		return
	}
	for _, claim := range podspec.Claims(template.Spec) {
		key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: obj.GetNamespace(), Name: claim}
		if _, exists := f.Cfg.Consensus.Store().Get(key); !exists && f.hasRetainedData(key) {
			explanation.Add("data", explanation.Now, "Volume data is unavailable", fmt.Sprintf(
				`persistentvolumeclaim/%s was deleted, but its data is kept: recover it with "skein volume undelete %s -n %s"`, claim, claim, key.Namespace))
		}
	}
}

// hasRetainedData reports whether the data of a deleted claim is retained.
func (f *facts) hasRetainedData(claim state.Key) bool {
	for _, obj := range f.All(object.KindPersistentVolume) {
		v, ok := obj.(*corev1.PersistentVolume)
		if !ok || v.DeletionTimestamp != nil || v.Spec.ClaimRef == nil || backend.ClaimOf(v) != claim {
			continue
		}
		if _, retained := storage.KeptUntil(v); retained {
			return true
		}
	}
	return false
}
