package object

import (
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/composenet"
)

// The names of the kinds that describe Compose networks.
const (
	KindProjectNetwork = composenet.ProjectKind
	KindDockerNetwork  = composenet.DockerKind
)

// ProjectNetworkKey returns the key of a namespace's ProjectNetwork.
func ProjectNetworkKey(namespace string) state.Key {
	return state.Key{Kind: KindProjectNetwork, Namespace: namespace, Name: composenet.ProjectName}
}

// ProjectNetworkOf returns the ProjectNetwork of a namespace, or nil.
func ProjectNetworkOf(store Getter, namespace string) (*projectnetwork.ProjectNetwork, error) {
	row, ok := store.Get(ProjectNetworkKey(namespace))
	if !ok {
		return nil, nil
	}
	return Decode[projectnetwork.ProjectNetwork](row)
}

// DockerNetworks returns all DockerNetworks.
func DockerNetworks(store *state.Store) (list []*projectnetwork.DockerNetwork, _ error) {
	for _, row := range store.List(KindDockerNetwork, "", "") {
		d, err := Decode[projectnetwork.DockerNetwork](row)
		if err != nil {
			return nil, err
		}
		list = append(list, d)
	}
	return list, nil
}
