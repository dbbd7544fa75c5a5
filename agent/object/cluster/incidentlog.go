package cluster

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

const (
	// KindIncidentLog is the name of the kind IncidentLog.
	KindIncidentLog = "IncidentLog"
	// IncidentLogName is the name of the only IncidentLog.
	IncidentLogName = "cluster"
)

// IncidentLogKind describes the IncidentLog.
func IncidentLogKind() *kind.Kind {
	k := internalKind(KindIncidentLog, "")
	return kind.New(k, kind.Parts[IncidentLog]{})
}

// The IncidentLog records the last incident, regardless of silences. It describes objects of all
// namespaces.
type IncidentLog struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// Last is the newest incident. Unless it is a notice, it is still open if Ended is zero.
	Last *Incident `json:"last,omitempty"`
	// Tracked keeps the next leader from recording an incident again.
	Tracked []Incident `json:"tracked,omitempty"`
}
