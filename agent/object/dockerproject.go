package object

import (
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// KindDockerProject is the name of the kind DockerProject.
const KindDockerProject = cluster.KindDockerProject

// DockerProjectKey returns the key of a namespace's DockerProject.
func DockerProjectKey(namespace string) state.Key {
	return state.Key{Kind: cluster.KindDockerProject, Namespace: namespace, Name: cluster.DockerProjectName}
}

// DockerProjectOf returns the record of a namespace, or nil if it is not linked with Docker.
func DockerProjectOf(store Getter, namespace string) (*dockerproject.Project, error) {
	row, ok := store.Get(DockerProjectKey(namespace))
	if !ok {
		return nil, nil
	}

	stored, err := Decode[cluster.DockerProject](row)
	if err != nil {
		return nil, err
	}
	return stored.Project(), nil
}

// DockerProjects returns the records of all namespaces.
func DockerProjects(store *state.Store) (projects []*dockerproject.Project, _ error) {
	for _, row := range store.List(cluster.KindDockerProject, "", "") {
		stored, err := Decode[cluster.DockerProject](row)
		if err != nil {
			return nil, err
		}
		projects = append(projects, stored.Project())
	}
	return projects, nil
}

// ViewReaders returns the namespaces that read a claim through its view in Docker's directory. Only a
// directory volume has such a view.
func ViewReaders(store *state.Store, claim state.Key) (namespaces []string, _ error) {
	p, err := DockerProjectOf(store, claim.Namespace)
	if p == nil || p.ViewOf(claim.Name) == "" {
		return nil, err
	}

	placements, err := PlacementsOn(store, p.Node)
	for _, other := range placements {
		if other.Spec.SharesVolumeAt(p.ViewOf(claim.Name)) {
			namespaces = append(namespaces, other.Namespace)
		}
	}
	return namespaces, err
}
