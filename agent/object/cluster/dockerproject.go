package cluster

import (
	"encoding/json"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

const (
	// KindDockerProject is the name of the kind DockerProject.
	KindDockerProject = "DockerProject"
	// DockerProjectName is the name of the only DockerProject of a namespace.
	DockerProjectName = "project"
)

// DockerProjectKind describes DockerProjects.
func DockerProjectKind() *kind.Kind {
	k := internalKind(KindDockerProject, "")
	k.Namespaced = true
	return kind.New(k, kind.Parts[DockerProject]{})
}

// A DockerProject stores a dockerproject.Project. Every node has all of them. A backup contains them
// too, because it may be restored to the host of the engine.
type DockerProject struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// Revision is dockerproject.Project.Generation. Unlike the row's version, it ignores the node's reports.
	Revision int64                `json:"revision"`
	Spec     dockerproject.Spec   `json:"spec"`
	Status   dockerproject.Status `json:"status,omitzero"`
	// Baseline is the release.Inspection of the project in Docker. It is kept until the move has ended.
	Baseline json.RawMessage `json:"baseline,omitempty"`
}

// Project returns the record as clients see it.
func (d *DockerProject) Project() *dockerproject.Project {
	p := &dockerproject.Project{Namespace: d.Namespace, Generation: d.Revision, Spec: d.Spec, Status: d.Status}
	p.Status.HasBaseline = len(d.Baseline) > 0
	return p
}
