package dataplane

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// putDockerProject withholds the Services of a project that skein does not own, so that Docker can publish
// their ports.
func (m *model) putDockerProject(row *state.Row, touched map[state.Key]bool) error {
	record, err := object.Decode[cluster.DockerProject](row)
	if err != nil {
		return err
	}
	m.withhold(row.Key.Namespace, record.Spec.Phase.Owner() != dockerproject.OwnerSkein, touched)
	return nil
}

func (m *model) withhold(namespace string, withheld bool, touched map[state.Key]bool) {
	if m.withheld[namespace] == withheld {
		return
	}

	delete(m.withheld, namespace)
	if withheld {
		m.withheld[namespace] = true
	}
	for key := range m.services {
		if key.Namespace == namespace {
			touched[key] = true
		}
	}
}
