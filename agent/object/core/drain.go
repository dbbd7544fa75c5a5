package core

import (
	"encoding/json"
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// AnnotationDrain requests the eviction of a Node's Pods. See [DrainRequest].
const AnnotationDrain = "skein.dev/leaving"

// Reasons for a Pod's DisruptionTarget condition.
const (
	ReasonDrain    = "EvictionByDrain"        // a user is draining the node
	ReasonShutdown = "EvictionByShutdown"     // the host is shutting down
	ReasonTainted  = "DeletionByTaintManager" // the Pod does not tolerate a node taint
	ReasonFailing  = "EvictionByFailingNode"  // the host is malfunctioning
)

// A DrainRequest requests the eviction of a Node's Pods. The leader marks Pods for eviction for as
// long as the request is present.
type DrainRequest struct {
	Reason string    `json:"reason"`          // ReasonDrain or ReasonShutdown
	Until  time.Time `json:"until"`           // deadline; Pods that have not moved by then stay
	Force  bool      `json:"force,omitempty"` // also evict Pods that nothing would recreate
	// Volumes moves volumes along with the Pods that use them. If it is false, those Pods stay.
	Volumes bool `json:"volumes,omitempty"`
}

// DrainRequestOf returns a Node's drain request, or nil if it has none.
func DrainRequestOf(n *corev1.Node) (*DrainRequest, error) {
	text, ok := n.Annotations[AnnotationDrain]
	if !ok {
		return nil, nil
	}
	var req DrainRequest
	if err := json.Unmarshal([]byte(text), &req); err != nil {
		return nil, fmt.Errorf("annotation %s of node %s: %w", AnnotationDrain, n.Name, err)
	}
	return &req, nil
}

// DrainRequestGrace is how long a DrainRequest stays on its Node past its deadline. This gives the
// requester time to remove the request and report the remaining Pods.
const DrainRequestGrace = 10 * time.Second

// ShutdownDrainReason explains why a node that was drained for a host shutdown accepts no Pods,
// although the node is up and not cordoned. It returns "" for other nodes.
func ShutdownDrainReason(n *corev1.Node) string {
	req, err := DrainRequestOf(n)
	if err != nil || req == nil || req.Reason != ReasonShutdown {
		return ""
	}
	return fmt.Sprintf("it was drained for a host shutdown; it will accept Pods again after the host restarts, or at %s UTC at the latest",
		req.Until.Add(DrainRequestGrace).UTC().Format(time.TimeOnly))
}

// SetDrainRequest stores a drain request on a Node, or removes it if req is nil.
func SetDrainRequest(n *corev1.Node, req *DrainRequest) error {
	n.Annotations = maps.Clone(n.Annotations)
	if req == nil {
		delete(n.Annotations, AnnotationDrain)
		return nil
	}
	body, err := json.Marshal(req)
	if err != nil {
		return fmt.Errorf("annotation %s of node %s: %w", AnnotationDrain, n.Name, err)
	}
	if n.Annotations == nil {
		n.Annotations = map[string]string{}
	}
	n.Annotations[AnnotationDrain] = string(body)
	return nil
}
