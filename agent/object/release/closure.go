package release

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// KindClosure is the name of the kind of Closures.
const KindClosure = "ProjectClosure"

// A ClosureStage is how far a project is separated from everything else.
type ClosureStage string

// The stages of a Closure.
const (
	// StageHolding makes new requests and connections from outside the project wait.
	StageHolding ClosureStage = "holding"
	// StageClosed also blocks all other traffic into and out of the project.
	StageClosed ClosureStage = "closed"
	// StageOutgoing is like StageClosed, but allows the look-ups and connections that the project starts.
	StageOutgoing ClosureStage = "outgoing"
)

// A Closure separates the project in its namespace from everything else during a Trial. Its name is
// ProjectHistory, and its Stage changes in the same transaction as that History.
type Closure struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Stage  ClosureStage `json:"stage"`
	Claims []string     `json:"claims,omitempty"` // see Trial.AllClaims
	// Images lists the digests of both versions, which the nodes must not delete.
	Images []string `json:"images,omitempty"`
	// Overlay is set after all Pods of the earlier version have been deleted, and before the first one of
	// the closed run is created. It is removed only after all of those have been deleted.
	Overlay *Overlay `json:"overlay,omitempty"`

	// Members lists the sorted addresses of the project's Pods. Package leader/closure maintains it.
	Members []string `json:"members,omitempty"`
}

// InProject reports whether an object with the given labels belongs to its namespace's project.
func InProject(namespace string, labels map[string]string) bool {
	return labels[LabelProject] == namespace
}

// AnnotationImageDigests pins the images in the template of a Compose service.
const AnnotationImageDigests = "compose.skein.dev/image-digests"

// IsService reports whether a Pod template is that of a Compose service. A chart may have the project's label too.
func IsService(namespace string, template *metav1.ObjectMeta) bool {
	return InProject(namespace, template.Labels) && template.Annotations[AnnotationImageDigests] != ""
}

// ClosureKind describes Closures.
func ClosureKind() *kind.Kind {
	k := internalKind(KindClosure, "")
	k.Without = kind.WithoutParts
	return kind.New(k, kind.Parts[Closure]{})
}
