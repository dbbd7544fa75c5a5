package storage

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// The entries of a Node's status.declaredFeatures, in sorted order. They are in the status, so that a
// new leader has them at once, and a node has them before it gets its first Pod.
const (
	featureDirectories = "DirectoryVolumes" // absent only on a node that declares nothing
	featureMirrors     = "MirroredVolumes"
	featureThin        = "ThinVolumes" // a leader of 0.7.0 requires it
	featureQuotas      = "VolumeQuotas"
)

// NodeSupport describes the volumes that a node can hold. A node that has not reported it has no
// obstacles.
type NodeSupport struct {
	NoMirrors bool  // it lacks a kernel module or a program that mirrored volumes need
	Quotas    bool  // it enforces the size of a directory
	Disk      int64 // the size of its largest disk, in bytes; 0 if that is unknown
}

// AddTo records s in a Node's status, which must already have its capacity.
func (s NodeSupport) AddTo(status *corev1.NodeStatus) {
	status.DeclaredFeatures = []string{featureDirectories}
	if !s.NoMirrors {
		status.DeclaredFeatures = append(status.DeclaredFeatures, featureMirrors, featureThin)
	}
	if s.Quotas {
		status.DeclaredFeatures = append(status.DeclaredFeatures, featureQuotas)
	}

	// Some file systems report a size that varies with their content, and each change is a commit.
	const unit = 1 << 30
	if size := s.Disk / unit * unit; size > status.Capacity.StorageEphemeral().Value() {
		status.Capacity[corev1.ResourceStorage] = *resource.NewQuantity(size, resource.BinarySI)
	}
}

// SupportOf is the inverse of [NodeSupport.AddTo].
func SupportOf(status *corev1.NodeStatus) NodeSupport {
	has := func(feature string) bool { return slices.Contains(status.DeclaredFeatures, feature) }
	return NodeSupport{
		NoMirrors: has(featureDirectories) && !has(featureMirrors),
		Quotas:    has(featureQuotas),
		Disk: max(
			status.Capacity.Storage().Value(),
			status.Capacity.StorageEphemeral().Value(),
			status.Allocatable.StorageEphemeral().Value(),
		),
	}
}

const mirrorPrerequisites = "the kernel modules fuse and loop, and the package e2fsprogs"

// Obstacle returns why the node, which has the given name, cannot hold a mirrored volume, or "".
func (s NodeSupport) Obstacle(name string) string {
	if !s.NoMirrors {
		return ""
	}
	return "node " + name + " does not support mirrored volumes, which need " + mirrorPrerequisites
}

// Support describes the volumes that a cluster can hold.
type Support struct {
	Nodes map[string]NodeSupport // by name, including the nodes that are down
}

// AutomaticObstacle returns why every claim of an automatic class gets a directory now, or "". In a
// small cluster, a volume starts with one copy.
func (s Support) AutomaticObstacle() string {
	able := 0
	for _, node := range s.Nodes {
		if !node.NoMirrors {
			able++
		}
	}
	switch {
	case able == 0 && len(s.Nodes) > 0:
		return "no node supports mirrored volumes, which need " + mirrorPrerequisites
	case len(s.Nodes) == MinMirrorNodes-1:
		return "the cluster has two nodes, where a directory can have a replica but a mirrored volume has only one copy"
	case able == 1 && len(s.Nodes) >= MinMirrorNodes:
		return "only one node supports mirrored volumes, which need " + mirrorPrerequisites
	}
	return ""
}

// DeviceSize returns Ownership.DeviceSize for a new automatic volume on a node.
func (s Support) DeviceSize(node string) int64 {
	if s.Nodes[node].Quotas {
		return 0
	}

	var largest int64
	for _, n := range s.Nodes {
		largest = max(largest, n.Disk)
	}
	return MirrorSizeFor(min(largest, maxAutomaticSize))
}
