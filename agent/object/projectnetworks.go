package object

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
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

// ClientName returns the name by which a ProjectNetwork lists a Pod as a foreign client. It is that of its
// Compose service, or else of its workload, or else its own.
func ClientName(pod *corev1.Pod) string {
	if service := pod.Labels["app"]; service != "" && release.InProject(pod.Namespace, pod.Labels) {
		return service
	}

	_, name := WorkloadOf(pod)
	return cmp.Or(batch.ScheduledBy(pod), name, pod.Name)
}

// OpensToAll reports whether an isolated project admits all clients to the ports of a Service. It does if they
// are published, or if the Service is the user's own. The project's other Services only provide names.
func OpensToAll(s *corev1.Service) bool {
	if networking.AllPorts(s) {
		return false
	}
	return s.Spec.Type != corev1.ServiceTypeClusterIP || !release.InProject(s.Namespace, s.Labels)
}
