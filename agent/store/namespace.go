package store

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func markUsed(ns object.Object) { delete(ns.GetAnnotations(), core.AnnotationUnused) }

// markUsedNamespaces appends an operation for each unused namespace that ops write to.
func (s *Store) markUsedNamespaces(ops []*logv1.Op) ([]*logv1.Op, error) {
	for _, name := range core.KubernetesNamespaces {
		key := state.Key{Kind: object.KindNamespace, Name: name}
		inside := func(op *logv1.Op) bool { return op.GetPut() != nil && op.GetKey().GetNamespace() == name }
		itself := func(op *logv1.Op) bool { return state.KeyOf(op.GetKey()) == key }
		if !slices.ContainsFunc(ops, inside) || slices.ContainsFunc(ops, itself) {
			continue
		}
		row, exists := s.state().Get(key)
		if !exists || !lookup.IsUnusedNamespace(row) {
			continue
		}
		ns, err := object.Decode[corev1.Namespace](row)
		if err != nil {
			return nil, err
		}
		if ns.DeletionTimestamp != nil {
			continue // GuardNamespaces rejects the write
		}
		markUsed(ns)
		op, err := object.Put(ns, row.Version)
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
	}
	return ops, nil
}

// withSystemNamespaces prepends manifests for the missing system namespaces that list uses.
// They are missing until the cluster's upgrade is complete, and briefly after their deletion.
func (s *Store) withSystemNamespaces(list []manifest.Manifest) ([]manifest.Manifest, error) {
	var missing []manifest.Manifest
	for _, name := range core.KubernetesNamespaces {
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
