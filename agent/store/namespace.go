package store

import (
	"slices"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// systemNamespaces lists the namespaces that always exist in Kubernetes. Published manifests do not
// create them, so skein creates each one on first use.
var systemNamespaces = []string{"kube-system", "kube-public", "kube-node-lease"}

// withSystemNamespaces prepends manifests for the missing system namespaces that list uses.
func (s *Store) withSystemNamespaces(list []manifest.Manifest) ([]manifest.Manifest, error) {
	var missing []manifest.Manifest
	for _, name := range systemNamespaces {
		key := state.Key{Kind: object.KindNamespace, Name: name}
		needs := func(m manifest.Manifest) bool { return m.Key().Namespace == name }
		given := func(m manifest.Manifest) bool { return m.Key() == key }
		if _, exists := s.state().Get(key); exists || !slices.ContainsFunc(list, needs) || slices.ContainsFunc(list, given) {
			continue
		}
		parsed, err := manifest.Parse("", []byte("{apiVersion: v1, kind: Namespace, metadata: {name: "+name+"}}"), "")
		if err != nil {
			return nil, err
		}
		missing = append(missing, parsed...)
	}
	return append(missing, list...), nil
}
