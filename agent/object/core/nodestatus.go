package core

import (
	corev1 "k8s.io/api/core/v1"
)

// Reasons of a Node's condition Ready.
const (
	ReasonAgentGone = "AgentGone"    // the agent is down, its machine lives
	ReasonApart     = "Disconnected" // the agent runs, and has no stream to the leader
	ReasonNodeLost  = "NodeLost"     // the machine cannot be reached: its Pods are replaced
	ReasonLeaseHeld = "LeaseHeld"    // of a Pod: gone with its node, whose lease must run out
	ReasonLeaseLost = "LeaseLost"    // of a container: its shim killed it, as its Pod's lease had run out
	ReasonSuspect   = "Suspect"      // it misses beats: out of every Service, verdict pending
)

// ReasonDiskHangs is that of NodeDiskSlow where the disk does not answer at all.
const ReasonDiskHangs = "DiskHangs"

// NodeStatus returns a node's state in one word: Ready, NotReady, Suspect or
// Lost. Whether it takes new Pods is another matter.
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

// What may be wrong with the disk of a node's data directory, beside being full,
// which is Kubernetes' DiskPressure.
const (
	NodeDiskReadOnly corev1.NodeConditionType = "DiskReadOnly"
	NodeDiskFailing  corev1.NodeConditionType = "DiskFailing" // it answers with errors
	NodeDiskSlow     corev1.NodeConditionType = "DiskSlow"    // or does not answer at all
)

// NodeRuntimeFailing says that a node starts no containers any more, whatever their
// image.
const NodeRuntimeFailing corev1.NodeConditionType = "RuntimeFailing"

// NodeVolumesMissing says that the disk with a node's persistent volumes is not mounted.
const NodeVolumesMissing corev1.NodeConditionType = "VolumesMissing"

// FaultText says in words what is wrong with a node by a condition that holds.
func FaultText(t corev1.NodeConditionType) string {
	switch t {
	case corev1.NodeDiskPressure:
		return "its disk is full"
	case corev1.NodeMemoryPressure:
		return "its memory is full"
	case corev1.NodePIDPressure:
		return "it has too many processes"
	case NodeVolumesMissing:
		return "the disk with its volumes is not mounted"
	case NodeDiskReadOnly:
		return "its disk is read-only"
	case NodeDiskFailing:
		return "its disk fails"
	case NodeDiskSlow:
		return "its disk is slow"
	case NodeRuntimeFailing:
		return "it starts no containers"
	}
	return string(t)
}

// DiskCondition tells whether a condition of a node is one of these three.
func DiskCondition(t corev1.NodeConditionType) bool {
	return t == NodeDiskReadOnly || t == NodeDiskFailing || t == NodeDiskSlow
}

// StuckDisk says what the disk of a node has that lets no data leave it whole: "hangs", "is read-only" or
// "fails"; empty: nothing.
func StuckDisk(n *corev1.Node) (why string) {
	for _, c := range n.Status.Conditions {
		switch {
		case c.Status != corev1.ConditionTrue:
		case c.Type == NodeDiskSlow && c.Reason == ReasonDiskHangs:
			return DiskHangs
		case c.Type == NodeDiskReadOnly:
			why = "is read-only"
		case c.Type == NodeDiskFailing && why == "":
			why = "fails"
		}
	}
	return why
}

// DiskHangs is StuckDisk of a disk from which not even a copy can be made.
const DiskHangs = "hangs"

// Faulty tells whether a node's Pods leave it when such a condition lasts.
func Faulty(t corev1.NodeConditionType) bool {
	return DiskCondition(t) || t == NodeRuntimeFailing
}

// Short tells whether a node takes no new Pods while such a condition holds.
func Short(t corev1.NodeConditionType) bool {
	switch t {
	case corev1.NodeDiskPressure, corev1.NodeMemoryPressure, corev1.NodePIDPressure, NodeVolumesMissing:
		return true
	}
	return Faulty(t)
}
