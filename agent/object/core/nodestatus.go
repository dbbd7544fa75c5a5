package core

import (
	corev1 "k8s.io/api/core/v1"
)

// Reasons for a Node's Ready condition, and related Pod and container reasons.
const (
	ReasonJoining      = "Joining"      // the node is new and has not been ready yet
	ReasonAgentGone    = "AgentGone"    // the agent is down but the host is up
	ReasonDisconnected = "Disconnected" // the agent is running but has no stream to the leader
	ReasonNodeLost     = "NodeLost"     // the host is unreachable; its Pods are replaced
	ReasonLeaseHeld    = "LeaseHeld"    // Pod: on a lost node, waiting for its lease to expire
	ReasonLeaseLost    = "LeaseLost"    // container: killed by its shim when the Pod's lease expired
	ReasonSuspect      = "Suspect"      // missing heartbeats; removed from Services, not yet lost
)

// ReasonDiskHangs is the reason for NodeDiskSlow when the disk does not respond at all.
const ReasonDiskHangs = "DiskHangs"

// NodeStatus returns a node's state in one word: Ready, NotReady, Suspect or Lost. The state does
// not indicate whether the node accepts new Pods.
func NodeStatus(n *corev1.Node) string {
	c := NodeCondition(n, corev1.NodeReady)
	switch {
	case c.Status == corev1.ConditionTrue:
		return "Ready"
	case c.Reason == ReasonNodeLost:
		return "Lost"
	case c.Reason == ReasonSuspect:
		return "Suspect"
	}
	return "NotReady"
}

// Conditions of the disk that holds a node's data directory. A full disk is reported as Kubernetes'
// DiskPressure.
const (
	NodeDiskReadOnly corev1.NodeConditionType = "DiskReadOnly"
	NodeDiskFailing  corev1.NodeConditionType = "DiskFailing" // I/O returns errors
	NodeDiskSlow     corev1.NodeConditionType = "DiskSlow"    // I/O is slow or hangs
)

// NodeRuntimeFailing means that a node cannot start containers from any image.
const NodeRuntimeFailing corev1.NodeConditionType = "RuntimeFailing"

// NodeVolumesMissing means that the disk with a node's persistent volumes is not mounted.
const NodeVolumesMissing corev1.NodeConditionType = "VolumesMissing"

// ConditionText describes the problem that a true node condition indicates.
func ConditionText(t corev1.NodeConditionType) string {
	switch t {
	case corev1.NodeDiskPressure:
		return "its disk is full"
	case corev1.NodeMemoryPressure:
		return "it is out of memory"
	case corev1.NodePIDPressure:
		return "it has too many processes"
	case NodeVolumesMissing:
		return "the disk with its volumes is not mounted"
	case NodeDiskReadOnly:
		return "its disk is read-only"
	case NodeDiskFailing:
		return "its disk is failing"
	case NodeDiskSlow:
		return "its disk is slow"
	case NodeRuntimeFailing:
		return "it cannot start containers"
	}
	return string(t)
}

// DiskCondition reports whether t is NodeDiskReadOnly, NodeDiskFailing or NodeDiskSlow.
func DiskCondition(t corev1.NodeConditionType) bool {
	return t == NodeDiskReadOnly || t == NodeDiskFailing || t == NodeDiskSlow
}

// StuckDisk describes a disk fault that prevents moving data off a node intact: "is hung", "is
// read-only" or "is failing". It returns "" if there is none.
func StuckDisk(n *corev1.Node) (why string) {
	for _, c := range n.Status.Conditions {
		switch {
		case c.Status != corev1.ConditionTrue:
		case c.Type == NodeDiskSlow && c.Reason == ReasonDiskHangs:
			return DiskHangs
		case c.Type == NodeDiskReadOnly:
			why = "is read-only"
		case c.Type == NodeDiskFailing && why == "":
			why = "is failing"
		}
	}
	return why
}

// DiskHangs is the result of StuckDisk for a disk from which no data can be copied.
const DiskHangs = "is hung"

// EvictsPods reports whether a node's Pods are evicted if the condition persists.
func EvictsPods(t corev1.NodeConditionType) bool {
	return DiskCondition(t) || t == NodeRuntimeFailing
}

// BlocksNewPods reports whether a node accepts no new Pods while the condition is true.
func BlocksNewPods(t corev1.NodeConditionType) bool {
	switch t {
	case corev1.NodeDiskPressure, corev1.NodeMemoryPressure, corev1.NodePIDPressure, NodeVolumesMissing:
		return true
	}
	return EvictsPods(t)
}
