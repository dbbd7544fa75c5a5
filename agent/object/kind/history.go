package kind

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// Annotations in which the cluster records the reasons for an object's state.
const (
	AnnotationPlaced      = "skein.dev/placed"     // Pod: why its node was chosen; see [Placement]
	AnnotationReplacedPod = "skein.dev/instead-of" // Pod: the Pod that it replaces; see [ReplacedPod]
	AnnotationWasLost     = "skein.dev/was-lost"   // Node: its most recent loss; see [NodeLoss]
	AnnotationRebooted    = "skein.dev/rebooted"   // Node: when the leader learned of its host's last reboot
	AnnotationLogRepair   = "skein.dev/log-repair" // Node: the last repair of its Raft log; see [LogRepair]
)

// Placement records how the leader evaluated the nodes when it scheduled a Pod.
type Placement struct {
	Nodes   int            `json:"nodes"`             // number of nodes considered
	Refused map[string]int `json:"refused,omitempty"` // number of rejected nodes, by reason
	Best    []NodeScore    `json:"best"`              // best candidates, chosen node first
	By      string         `json:"by,omitempty"`      // why the chosen node beat the runner-up
}

// NodeScore is a node's score for a Pod. Lower is better in every field, and the first field that
// differs decides.
type NodeScore struct {
	Node string `json:"node"`
	// Against is the penalty for the Pod's unmet preferences. See the scheduler's Score.
	Against int `json:"against,omitempty"`
	Zone    int `json:"zone,omitempty"` // Pods of the same owner in the node's zone
	Same    int `json:"same,omitempty"` // Pods of the same owner on the node
	Full    int `json:"full,omitempty"` // percent of the node's resources that would be in use
	Load    int `json:"load,omitempty"` // percent
	Miss    int `json:"miss,omitempty"` // minimum MiB of images to fetch
}

// ReplacedPod identifies the Pod that another Pod replaces, and why.
type ReplacedPod struct {
	Pod    string    `json:"pod"`
	Node   string    `json:"node"`
	Reason string    `json:"reason"`      // NodeLost, or the reason for its eviction or exit
	Why    string    `json:"why"`         // description; for a lost node, the evidence
	At     time.Time `json:"at,omitzero"` // when the node was declared lost
	// Original is set if Pod was evicted while the Pod that it was meant to replace was still
	// running. It is the name of that earlier Pod.
	Original string `json:"original,omitempty"`
}

// NodeLoss describes the outage of a node that has returned.
type NodeLoss struct {
	Reason string    `json:"reason"` // NodeLost or AgentGone
	Why    string    `json:"why"`
	From   time.Time `json:"from"`
	To     time.Time `json:"to"`
}

// LogRepair describes how a node replaced damaged files of its Raft log.
type LogRepair struct {
	At     time.Time `json:"at"` // when the leader learned of it
	Damage string    `json:"damage"`
	Kept   string    `json:"kept"`            // directory on the node that has the damaged files
	Local  bool      `json:"local,omitempty"` // the node's other files had all entries
}

// String describes the repair, without the name of the node.
func (r LogRepair) String() string {
	action := "was discarded, because the cluster has a quorum without it"
	if r.Local {
		action = "was repaired from the node's intact files"
	}
	return fmt.Sprintf("the Raft log was damaged (%s) and %s; check the disk, and see %s for what was kept", r.Damage, action, r.Kept)
}

// Replaces returns the Pod that pod replaces, or nil if unknown.
func Replaces(pod Object) *ReplacedPod {
	return JSONAnnotation[ReplacedPod](pod, AnnotationReplacedPod)
}

// A Record is a node's history of one Pod's container runs.
type Record struct {
	Pod     string           `json:"pod"`     // UID
	Sandbox int64            `json:"sandbox"` // milliseconds to set up the network and namespaces
	Runs    map[string][]Run `json:"runs"`    // by container, newest first
	Next    map[string]Next  `json:"next,omitempty"`
}

// Next is the next restart of a container that is backing off after early exits.
type Next struct {
	At   time.Time `json:"at"`
	Ends int       `json:"ends"` // consecutive early exits
}

// A Run is one run of a container.
type Run struct {
	Attempt int        `json:"attempt"`
	Image   *ImagePull `json:"image,omitempty"`  // nil if unknown
	Unpack  int64      `json:"unpack,omitempty"` // milliseconds to unpack the root file system
	Create  int64      `json:"create,omitempty"` // milliseconds until the process started

	Started time.Time `json:"started"`
	Ready   time.Time `json:"ready,omitzero"`
	Ended   time.Time `json:"ended,omitzero"`

	ExitCode int      `json:"exitCode,omitempty"`
	Signal   int      `json:"signal,omitempty"`
	Reason   string   `json:"reason,omitempty"`  // Completed, Error, OOMKilled …
	Because  string   `json:"because,omitempty"` // why it was stopped, such as a failed probe and its response
	Output   []string `json:"output,omitempty"`  // last lines of output
}

// ImagePull describes how an image was fetched.
type ImagePull struct {
	Took  int64    `json:"took"`            // milliseconds
	Bytes int64    `json:"bytes,omitempty"` // bytes transferred; 0 if the image was present
	From  []string `json:"from,omitempty"`
}

// Short returns a one-line reason why the node was chosen.
func (p *Placement) Short() string {
	if len(p.Best) == 1 {
		return "it was the only node that could run the Pod"
	}
	return cmp.Or(p.By, "it was the first of several equally suitable nodes")
}

// How describes how a run terminated, as a phrase that follows a verb.
func (r *Run) How() string {
	switch {
	case r.Because != "":
		why, _, _ := strings.Cut(r.Because, ": ")
		return "because " + why
	case r.Reason == "OOMKilled":
		return "for exceeding its memory limit (OOMKilled)"
	case r.Signal != 0:
		return fmt.Sprintf("by signal %d", r.Signal)
	case r.ExitCode == 0 || r.Reason == "":
		return fmt.Sprintf("with exit code %d", r.ExitCode)
	}
	return fmt.Sprintf("with exit code %d (%s)", r.ExitCode, r.Reason)
}

// Description describes the pull as a startup step.
func (f *ImagePull) Description() string {
	if f.Bytes == 0 {
		return "finding the image, which was already present"
	}
	text := fmt.Sprintf("pulling the image: %.1f MB", float64(f.Bytes)/1e6)
	if len(f.From) > 0 {
		text += " from " + strings.Join(f.From, ", ")
	}
	return text
}
