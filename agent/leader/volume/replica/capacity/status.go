package capacity

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
)

// UpdateCapacity makes a claim's status show the capacity that its Pods have. As in Kubernetes, the
// PersistentVolume grows first, and the claim has conditions until the file system has followed.
func (s *Sizer) UpdateCapacity(v *model.Volume) error {
	if v.Claim == nil || v.Claim.Status.Phase != corev1.ClaimBound {
		return nil
	}

	capacity, desired := s.capacityOf(v)
	status := v.Claim.Status.DeepCopy()
	status.Capacity = corev1.ResourceList{corev1.ResourceStorage: capacity}
	status.Conditions = s.withResizeConditions(status.Conditions, desired)
	if equality.Semantic.DeepEqual(status, &v.Claim.Status) {
		return nil
	}

	before := storage.ResizeObstacle(v.Claim)
	v.Claim = v.Claim.DeepCopy()
	v.Claim.Status = *status
	if after := storage.ResizeObstacle(v.Claim); after != nil && (before == nil || before.Type != after.Type) {
		s.Txn.Event(v, corev1.EventTypeWarning, string(after.Type), after.Message)
	}
	return s.Txn.PutObject(v.Claim, object.Version(v.Claim))
}

// capacityOf returns the capacity and the resize conditions that a volume's claim should have.
func (s *Sizer) capacityOf(v *model.Volume) (resource.Quantity, []corev1.PersistentVolumeClaimCondition) {
	target := *v.PV.Spec.Capacity.Storage()
	if v.GrowthBlockedBy != "" {
		return blockedCapacity(v)
	}
	if !v.Ownership.Mirrored || v.State.Mirror == nil || !v.State.Mirror.Formatted {
		return target, nil // there is no file system to grow
	}
	if target.Value() <= v.Ownership.DeviceSize {
		return target, nil // the file system has been large enough from the start
	}

	report, _ := s.View.Reports.Primary(v)
	growth := report.Growth
	if growth.FileSystemSize >= storage.MirrorSize(v.PV) {
		return target, nil
	}

	capacity := *v.Claim.Status.Capacity.Storage()
	conditions := []corev1.PersistentVolumeClaimCondition{resizing(target)}

	// Without a report, as during a failover or after an election, the last findings remain.
	if growth.FileSystemSize == 0 {
		obstacle := storage.ResizeObstacle(v.Claim)
		switch {
		case obstacle != nil:
			return capacity, append(conditions, *obstacle)
		case capacity.Cmp(target) >= 0:
			return target, nil
		}
		return capacity, conditions
	}

	// An earlier release may have granted a size that the file system never got.
	if capacity.Value() > growth.FileSystemSize {
		capacity = *resource.NewQuantity(growth.FileSystemSize, resource.BinarySI)
	}
	if growth.Problem != "" {
		conditions = append(conditions, resizeObstacle(growth, v.Owner(), capacity.String(), target.String()))
	}
	return capacity, conditions
}

// blockedCapacity is capacityOf for a volume with a copy that has no room to grow.
func blockedCapacity(v *model.Volume) (resource.Quantity, []corev1.PersistentVolumeClaimCondition) {
	target := *v.PV.Spec.Capacity.Storage()
	capacity := *v.Claim.Status.Capacity.Storage()
	if size := v.State.Mirror.Size; capacity.Value() > size { // a claim that is bound again starts with the target
		capacity = *resource.NewQuantity(size, resource.BinarySI)
	}

	growth := storage.MirrorGrowth{Problem: "its disk has no room for the new size; free up disk space, or move the volume"}
	obstacle := resizeObstacle(growth, v.GrowthBlockedBy, capacity.String(), target.String())
	return capacity, []corev1.PersistentVolumeClaimCondition{resizing(target), obstacle}
}

func resizing(target resource.Quantity) corev1.PersistentVolumeClaimCondition {
	return corev1.PersistentVolumeClaimCondition{
		Type:    corev1.PersistentVolumeClaimResizing,
		Message: "the volume is growing to " + target.String(),
	}
}

func resizeObstacle(growth storage.MirrorGrowth, node, capacity, target string) corev1.PersistentVolumeClaimCondition {
	text := fmt.Sprintf("the volume works, but has %s instead of %s, because node %s ", capacity, target, node)
	if !growth.AtNextMount {
		return corev1.PersistentVolumeClaimCondition{
			Type:    corev1.PersistentVolumeClaimNodeResizeError,
			Message: text + "cannot grow it: " + growth.Problem,
		}
	}
	return corev1.PersistentVolumeClaimCondition{
		Type: corev1.PersistentVolumeClaimFileSystemResizePending,
		Message: text + "cannot grow a mounted file system (" + growth.Problem + "); " +
			"it grows once all its containers have stopped, so restart its Pods",
	}
}

// withResizeConditions replaces the resize conditions among current. It keeps the position and the
// transition time of a condition that remains.
func (s *Sizer) withResizeConditions(current, desired []corev1.PersistentVolumeClaimCondition) []corev1.PersistentVolumeClaimCondition {
	indexIn := func(list []corev1.PersistentVolumeClaimCondition, c corev1.PersistentVolumeClaimCondition) int {
		return slices.IndexFunc(list, func(other corev1.PersistentVolumeClaimCondition) bool { return other.Type == c.Type })
	}
	current = slices.DeleteFunc(current, func(c corev1.PersistentVolumeClaimCondition) bool {
		return storage.IsResizeCondition(c) && indexIn(desired, c) < 0
	})

	for _, c := range desired {
		if i := indexIn(current, c); i >= 0 {
			current[i].Message = c.Message
			continue
		}

		c.Status = corev1.ConditionTrue
		c.LastTransitionTime = controller.Stamp(s.View.Now)
		current = append(current, c)
	}
	return current
}
