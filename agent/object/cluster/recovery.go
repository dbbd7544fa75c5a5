package cluster

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

const (
	// KindRecovery is the name of the kind Recovery.
	KindRecovery = "Recovery"
	// RecoveryName is the name of the only Recovery.
	RecoveryName = "last"
)

// RecoveryKind describes the Recovery.
func RecoveryKind() *kind.Kind {
	k := internalKind(KindRecovery, "recoveries")
	return kind.New(k, kind.Parts[Recovery]{})
}

// The Recovery records the last recovery of the cluster from damaged Raft files.
type Recovery struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Node string    `json:"node"` // on which it ran
	At   time.Time `json:"at"`
	// StateAt is the time of the recovered state. Later changes were lost.
	StateAt time.Time `json:"stateAt"`
	// Unchecked lists the nodes whose records have yet to be searched for projects that the state lacks.
	Unchecked []string `json:"unchecked,omitempty"`
}
