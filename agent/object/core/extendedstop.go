package core

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const (
	// PodExtendedStop marks a Pod with data that skein stops for its own purposes, as to move a volume.
	PodExtendedStop corev1.PodConditionType = "skein.dev/ExtendedStop"
	// StopExtension is how long past its grace period such a Pod may keep writing.
	StopExtension = time.Minute
	// ReasonStopTimedOut is the reason of the Event about one of its containers that was still killed.
	ReasonStopTimedOut = "StopTimedOut"
	// IndexStopTimedOut is the index string of those Events.
	IndexStopTimedOut = "stop-timed-out"
	// ExitKilled is the exit code after SIGKILL, also of a shell whose command was killed.
	ExitKilled = 137
)

// HasData reports whether any container of a Pod can write to storage that outlives the Pod.
func HasData(spec *corev1.PodSpec) bool {
	return slices.ContainsFunc(slices.Concat(spec.InitContainers, spec.Containers), func(c corev1.Container) bool {
		return ContainerHasData(spec, &c)
	})
}

// ContainerHasData is like HasData for one container.
func ContainerHasData(spec *corev1.PodSpec, c *corev1.Container) bool {
	for _, mount := range c.VolumeMounts {
		i := slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == mount.Name })
		if i >= 0 && !mount.ReadOnly && storesData(&spec.Volumes[i]) {
			return true
		}
	}
	return false
}

func storesData(v *corev1.Volume) bool {
	switch {
	case v.PersistentVolumeClaim != nil:
		return !v.PersistentVolumeClaim.ReadOnly
	case v.NFS != nil:
		return !v.NFS.ReadOnly
	}
	return v.HostPath != nil
}
