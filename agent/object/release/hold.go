package release

import (
	"slices"
	"time"
)

const (
	// IndexHeld is the index string of the Histories with a Hold.
	IndexHeld = "held"
	// AnnotationHeld marks a Pod that a recovery has found in the state of a held project. Its node may have
	// replaced it since, and starts it only if it still has its containers.
	AnnotationHeld = "compose.skein.dev/held"
)

// A HoldState is what the cluster knows about the data of a held project.
type HoldState string

// The states of a Hold. No Pod is created in any of them.
const (
	// HoldChecking waits for the nodes to report what last ran.
	HoldChecking HoldState = "checking"
	// HoldUnproven lacks the record of a node. Running Pods continue.
	HoldUnproven HoldState = "unproven"
	// HoldStopped means that the data may be newer than the workloads. All Pods are stopped.
	HoldStopped HoldState = "stopped"
)

// A Hold keeps a project from starting code that may be older than its data. It ends when the nodes'
// records match the workloads, or when an apply has written every service.
type Hold struct {
	State  HoldState `json:"state"`
	Reason string    `json:"reason,omitempty"` // a clause; empty in HoldChecking
	Since  time.Time `json:"since"`

	// StateAt is the time of the recovered state, and Nodes lists the nodes that may have run the project
	// after it. Both are empty unless a recovery has placed the hold.
	StateAt time.Time `json:"stateAt,omitzero"`
	Nodes   []string  `json:"nodes,omitempty"`

	// Digests has the digests that last ran on the data, by familiar reference. An apply keeps them.
	Digests map[string]string `json:"digests,omitempty"`
	// Release is the highest number of a release that has run on the data, if known.
	Release int64 `json:"release,omitempty"`
	// Applied lists the services that an apply has written since. They are no longer held.
	Applied []string `json:"applied,omitempty"`
}

// Keeps reports whether a service is held. h may be nil.
func (h *Hold) Keeps(service string) bool { return h != nil && !slices.Contains(h.Applied, service) }

// Is reports whether the hold is in a state. h may be nil.
func (h *Hold) Is(state HoldState) bool { return h != nil && h.State == state }

// Digest returns the digest that last ran for a familiar reference, or "". h may be nil.
func (h *Hold) Digest(reference string) string {
	if h == nil {
		return ""
	}
	return h.Digests[reference]
}

// ApplyAdvice returns the way to end the hold of a project.
func ApplyAdvice(namespace string) string {
	return `run "skein apply -p ` + namespace + `" in the directory with the newest Compose file of the project`
}
