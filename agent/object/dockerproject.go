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
