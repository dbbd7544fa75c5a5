package storage

import (
	corev1 "k8s.io/api/core/v1"
)

// A MirrorGrowth is a primary's report on the size of its file system.
type MirrorGrowth struct {
	// FileSystemSize is the part of the device that the file system covers, in bytes. It is 0 while
	// the volume is not mounted.
	FileSystemSize int64
	Problem        string // why the volume has not grown
	// AtNextMount is true if the file system can still grow once it is unmounted.
	AtNextMount bool
}

// IsResizeCondition reports whether a condition describes a claim's unfinished resize.
func IsResizeCondition(c corev1.PersistentVolumeClaimCondition) bool {
	return c.Type == corev1.PersistentVolumeClaimResizing || blocksResize(c)
}

func blocksResize(c corev1.PersistentVolumeClaimCondition) bool {
	return c.Type == corev1.PersistentVolumeClaimFileSystemResizePending || c.Type == corev1.PersistentVolumeClaimNodeResizeError
}

// ResizeObstacle returns the condition that explains why a claim does not grow, or nil.
func ResizeObstacle(c *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaimCondition {
	for i := range c.Status.Conditions {
		if blocksResize(c.Status.Conditions[i]) {
			return &c.Status.Conditions[i]
		}
	}
	return nil
}

// AwaitsResize reports whether a bound claim has less capacity than it requests.
func AwaitsResize(c *corev1.PersistentVolumeClaim) bool {
	return c.Status.Phase == corev1.ClaimBound && c.Status.Capacity.Storage().Cmp(*c.Spec.Resources.Requests.Storage()) < 0
}
