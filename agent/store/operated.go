package store

import (
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

// defaultLiveConfig makes a new Deployment read its configuration live if it has an owner or uses
// the API, because such programs write the Secrets that their own Pods mount. This only matters for
// skein's own API; see markKubernetesDefaults. Existing Deployments are left alone, because one
// that changes how it reads its configuration replaces its Pods.
func (s *Store) defaultLiveConfig(w *write) error {
	if w.before != nil || w.next.GetAnnotations()[object.AnnotationConfig] != "" {
		return nil
	}
	template, _ := object.PodTemplateOf(w.next)
	account := state.Key{Kind: object.KindServiceAccount, Namespace: w.next.GetNamespace(), Name: core.AccountOf(template.Spec)}
	if len(w.next.GetOwnerReferences()) > 0 || s.authorizer.HasBinding(account.Namespace, account.Name) ||
		slices.ContainsFunc(w.batch.given, func(m manifest.Manifest) bool { return bindsAccount(m.Object, account) }) {
		annotations := map[string]string{object.AnnotationConfig: object.ConfigLive}
		maps.Copy(annotations, w.next.GetAnnotations())
		w.next.SetAnnotations(annotations)
	}
	return nil
}
