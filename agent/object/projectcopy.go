package object

import (
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// ProjectCopyKey returns the key of a namespace's ProjectCopy.
func ProjectCopyKey(namespace string) state.Key {
	return state.Key{Kind: cluster.KindProjectCopy, Name: namespace}
}

// ProjectCopyOf returns a namespace's ProjectCopy and the version of its row, or nil and 0 if the
// namespace is not a copy.
func ProjectCopyOf(store Getter, namespace string) (*cluster.ProjectCopy, uint64, error) {
	row, ok := store.Get(ProjectCopyKey(namespace))
	if !ok {
		return nil, 0, nil
	}

	record, err := Decode[cluster.ProjectCopy](row)

	return record, row.Version, err
}

// EgressLimitKey returns the key of the ResolvedNetworkPolicy that isolates a copy.
func EgressLimitKey(namespace string) state.Key {
	return state.Key{Kind: KindResolvedNetworkPolicy, Namespace: namespace, Name: networking.EgressLimitName}
}
