package cluster

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

const (
	// KindOperation is the name of the kind Operation.
	KindOperation = "Operation"
	// OperationName is the name of the only Operation, so that two operations exclude each other.
	OperationName = "current"
)

// OperationKind describes the Operation.
func OperationKind() *kind.Kind {
	k := internalKind(KindOperation, "")
	return kind.New(k, kind.Parts[Operation]{})
}

// An Operation is the running or the last upgrade, reboot or replacement of mirror processes.
//
// During an upgrade, leaders of the old and the new build take turns with this object. A later build
// must therefore keep the meaning of every field and value. It may use new ones only once the
// cluster has the stored format that introduces them.
type Operation struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              OperationSpec   `json:"spec"`
	Status            OperationStatus `json:"status"`
}

// The types of an Operation.
const (
	OperationUpgrade = "Upgrade"
	OperationReboot  = "Reboot"
	// OperationReplacement replaces the mirror processes that have outlived an upgrade.
	OperationReplacement = "ProcessReplacement"
)

// ReplacementCommand starts an OperationReplacement.
const ReplacementCommand = "skein cluster upgrade --replace-mirror-processes"

// OperationSpec is the request for an Operation.
type OperationSpec struct {
	ID       string          `json:"id"`
	Type     string          `json:"type"`
	Packages []Package       `json:"packages,omitempty"`
	Timeout  metav1.Duration `json:"timeout"` // limits each wait
	// Settle is how long the cluster must be healthy before an upgrade becomes final.
	Settle metav1.Duration `json:"settle,omitzero"`
	// Until is the end of the maintenance window that started a reboot. No node starts after it.
	Until metav1.Time `json:"until,omitzero"`
	// Abort is set once the user has aborted the operation. It then never resumes by itself.
	Abort bool `json:"abort,omitempty"`
}

// A Package is a file from which nodes install a build.
type Package struct {
	Name   string `json:"name"`
	SHA256 string `json:"sha256"`
	Size   int64  `json:"size"`
}

// An OperationPhase is a stage of an Operation.
type OperationPhase string

// The phases of an Operation. The last three are not active.
const (
	PhaseStaging     OperationPhase = "Staging" // the nodes copy and check the packages
	PhaseRunning     OperationPhase = "Running"
	PhaseSettling    OperationPhase = "Settling" // all nodes are done, and the cluster must be healthy
	PhaseRebalancing OperationPhase = "Rebalancing"
	PhaseAborting    OperationPhase = "Aborting"
	PhaseStopped     OperationPhase = "Stopped" // by a failure; the user decides what happens next
	PhaseAborted     OperationPhase = "Aborted"
	PhaseDone        OperationPhase = "Done"
)

// OperationStatus is the progress of an Operation.
type OperationStatus struct {
	Phase   OperationPhase `json:"phase"`
	Message string         `json:"message,omitempty"` // the reason for the current wait, or the outcome
	Version string         `json:"version,omitempty"` // the target of an upgrade
	Nodes   []NodeProgress `json:"nodes"`
	// Degraded has the number of ready Pods of the workloads that lacked some at the start. The
	// operation does not wait for more than that.
	Degraded map[string]int `json:"degraded,omitempty"`
	// Cleaned is set once the nodes have been asked to delete the files of an upgrade.
	Cleaned bool `json:"cleaned,omitempty"`
}

// A NodeState is the progress of one node.
type NodeState string

// The states of a node. At most one node is draining or instructed.
const (
	NodePending    NodeState = "Pending"
	NodeDraining   NodeState = "Draining"
	NodeInstructed NodeState = "Instructed" // it may go down at any time
	NodeDone       NodeState = "Done"
	NodeFailed     NodeState = "Failed"
	NodeReverting  NodeState = "Reverting" // instructed to return to its previous build
	NodeReverted   NodeState = "Reverted"
	NodeSkipped    NodeState = "Skipped"
)

// NodeProgress is one node's part of an Operation.
type NodeProgress struct {
	Name    string    `json:"name"`
	State   NodeState `json:"state"`
	Package string    `json:"package,omitempty"` // a checksum
	From    string    `json:"from,omitempty"`    // the version before the upgrade
	// Changed is set while the node may run another build than From.
	Changed bool `json:"changed,omitempty"`
	// Ticket identifies the last command. The node issued it, and accepts it once.
	Ticket   string `json:"ticket,omitempty"`
	BootID   string `json:"bootID,omitempty"`   // at the time of the command
	Attempts int    `json:"attempts,omitempty"` // commands in this phase
	// Pods restart with the node's mirror process, and are given as NAMESPACE/NAME. Once the node is
	// instructed, only those that were ready are listed, because the operation waits for them.
	Pods []string `json:"pods,omitempty"`
}

// Active reports whether the leader is working on the operation. It is false for nil.
func (o *Operation) Active() bool {
	return o != nil && o.Status.Phase != PhaseStopped && o.Status.Phase != PhaseAborted && o.Status.Phase != PhaseDone
}

// Reversible reports whether the operation is an upgrade that may still return nodes to their
// previous build. The stored format must not be raised while it is. It is false for nil.
func (o *Operation) Reversible() bool {
	if o == nil || o.Spec.Type != OperationUpgrade {
		return false
	}
	changed := slices.ContainsFunc(o.Status.Nodes, func(n NodeProgress) bool { return n.Changed })
	return o.Active() || o.Status.Phase == PhaseStopped && changed
}

// Command returns the command that shows and aborts the operation.
func (o *Operation) Command() string {
	if o.Spec.Type == OperationReboot {
		return "skein cluster reboot"
	}
	return "skein cluster upgrade"
}

// Noun returns "upgrade", "reboot" or "replacement".
func (o *Operation) Noun() string {
	switch o.Spec.Type {
	case OperationUpgrade:
		return "upgrade"
	case OperationReplacement:
		return "replacement"
	}
	return "reboot"
}

// Title is like Noun, but needs no context.
func (o *Operation) Title() string {
	if o.Spec.Type == OperationReplacement {
		return "replacement of mirror processes"
	}
	return "cluster " + o.Noun()
}

// Advice describes the ways out of an operation that has stopped.
func (o *Operation) Advice() string {
	abort := "dismiss it"
	if o.Reversible() {
		abort = "return all nodes to their previous version"
	}
	return `fix the cause and start the ` + o.Noun() + ` again, or ` + abort + ` with "` + o.Command() + ` --abort"`
}
