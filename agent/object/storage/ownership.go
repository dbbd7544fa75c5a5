package storage

import (
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// An Ownership describes the data of a managed PersistentVolume on the node that owns the volume.
type Ownership struct {
	// Generation starts at 1 and increases with each change of owner. Data on disk with a lower
	// generation was written by an earlier owner.
	Generation int64
	// New is true until a container has been started with the volume. A node may create the
	// volume's directory only while it is true.
	New bool
	// Leased is true if every Pod that may write to the volume runs under a lease. Only then can
	// the volume fail over without confirmation from a user.
	Leased bool
	// Quarantined names the owner's QuarantinedData from which the volume resumes. If it is empty,
	// the volume resumes from its replica.
	Quarantined string
	// Mirrored is true if the data is a mirrored block device instead of a directory. The owner is
	// then its primary.
	Mirrored bool
	// Thin is true if the copies of a mirrored volume occupy only the space of their data.
	Thin bool
	// DeviceSize is set if the volume's capacity does not limit it, as for most directories. It is
	// the size in bytes of a thin volume's device, unless the capacity is larger.
	DeviceSize int64
}

// The annotations that store an Ownership. Use OwnershipOf and SetOwnership to access them.
const (
	AnnotationVolumeGeneration = "skein.dev/volume-generation"
	AnnotationVolumeNew        = "skein.dev/volume-new"
	AnnotationVolumeLeased     = "skein.dev/volume-leased"
	AnnotationVolumeFrom       = "skein.dev/volume-from-aside"
	AnnotationVolumeMirrored   = "skein.dev/volume-mirrored"
	AnnotationVolumeThin       = "skein.dev/volume-thin"
	AnnotationVolumeDeviceSize = "skein.dev/volume-device-size"
)

// OwnershipOf returns the Ownership of a volume.
func OwnershipOf(v *corev1.PersistentVolume) Ownership {
	generation, err := strconv.ParseInt(v.Annotations[AnnotationVolumeGeneration], 10, 64)
	if err != nil {
		generation = 1
	}
	deviceSize, _ := strconv.ParseInt(v.Annotations[AnnotationVolumeDeviceSize], 10, 64) // usually absent

	return Ownership{
		Generation: max(1, generation), New: v.Annotations[AnnotationVolumeNew] != "",
		Leased: v.Annotations[AnnotationVolumeLeased] == "true", Quarantined: v.Annotations[AnnotationVolumeFrom],
		Mirrored: v.Annotations[AnnotationVolumeMirrored] == "true",
		Thin:     v.Annotations[AnnotationVolumeThin] == "true", DeviceSize: deviceSize,
	}
}

// SetOwnership stores the fields of o that differ from the volume's Ownership.
func SetOwnership(v *corev1.PersistentVolume, o Ownership) {
	old := OwnershipOf(v)
	store := func(annotation, value string, changed, present bool) {
		if changed && present {
			metav1.SetMetaDataAnnotation(&v.ObjectMeta, annotation, value)
		} else if changed {
			delete(v.Annotations, annotation)
		}
	}
	store(AnnotationVolumeGeneration, strconv.FormatInt(o.Generation, 10), o.Generation != old.Generation, true)
	store(AnnotationVolumeNew, "true", o.New != old.New, o.New)
	store(AnnotationVolumeLeased, "true", o.Leased != old.Leased, o.Leased)
	store(AnnotationVolumeMirrored, "true", o.Mirrored != old.Mirrored, o.Mirrored)
	store(AnnotationVolumeThin, "true", o.Thin != old.Thin, o.Thin)
	store(AnnotationVolumeDeviceSize, strconv.FormatInt(o.DeviceSize, 10), o.DeviceSize != old.DeviceSize, o.DeviceSize != 0)
	store(AnnotationVolumeFrom, o.Quarantined, o.Quarantined != old.Quarantined, o.Quarantined != "")

	if o.Mirrored {
		delete(v.Annotations, AnnotationVolumeNotMirrored)
	}
}

// SetVolumeNode makes a node the owner of a volume.
func SetVolumeNode(v *corev1.PersistentVolume, node string) { v.Spec.NodeAffinity = OnNode(node) }
