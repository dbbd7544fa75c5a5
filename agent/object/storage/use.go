package storage

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

const (
	// AnnotationVolumeUnused is set on a PersistentVolume that has data but that no Pod uses. It
	// holds the time at which the volume became unused.
	AnnotationVolumeUnused = "skein.dev/unused-since"
	// AnnotationVolumeDiscarded is "true" on a PersistentVolume whose data was discarded with its
	// claim. The data is retained like that of any deleted claim, but only an undelete restores it.
	// A new claim with the same name starts empty.
	AnnotationVolumeDiscarded = "skein.dev/discarded"
	// AnnotationVolumeReplaced is "true" on a PersistentVolume that was released because a restore, an
	// import or an adoption gave its claim another volume. It affects only messages.
	AnnotationVolumeReplaced = "skein.dev/replaced"
)

// DiscardVolume releases a volume so that a new claim with the same name does not get its data.
func DiscardVolume(v *corev1.PersistentVolume, until time.Time) {
	ReleaseVolume(v, until)
	v.Annotations[AnnotationVolumeDiscarded] = "true"
	SetReplaced(v, false)
}

// SetReplaced records why a volume was released.
func SetReplaced(v *corev1.PersistentVolume, replaced bool) {
	if replaced {
		annotate(v, AnnotationVolumeReplaced, "true")
	} else {
		delete(v.Annotations, AnnotationVolumeReplaced)
	}
}

// Replaced reports whether a released volume was set aside for another one. It is false for those that
// release 0.6.0 or an earlier one has released.
func Replaced(v *corev1.PersistentVolume) bool { return v.Annotations[AnnotationVolumeReplaced] != "" }

// Discarded reports whether a volume was discarded, so that only a claim that names it can get its
// data.
func Discarded(v *corev1.PersistentVolume) bool {
	return v.Annotations[AnnotationVolumeDiscarded] != ""
}

// VolumeLastUsed returns when the last Pod that used a volume stopped. ok is false if the volume is
// in use, if it has never been used, or if the time was not recorded.
func VolumeLastUsed(v *corev1.PersistentVolume) (at time.Time, ok bool) {
	if at, err := time.Parse(time.RFC3339, v.Annotations[AnnotationVolumeUnused]); err == nil {
		return at, true
	}
	// If the claim was deleted while a Pod was using it, the retention deadline gives the time.
	if until, released := KeptUntil(v); released && until.Before(forever) {
		return until.Add(-KeepDeleted), true
	}
	return time.Time{}, false
}

// RecordVolumeUse records whether a volume is in use. It reports whether the volume changed.
func RecordVolumeUse(v *corev1.PersistentVolume, used bool, now time.Time) (changed bool) {
	unused := v.Annotations[AnnotationVolumeUnused] != ""
	switch {
	case used && unused:
		delete(v.Annotations, AnnotationVolumeUnused)
	case !used && !unused && !OwnershipOf(v).New:
		annotate(v, AnnotationVolumeUnused, now.UTC().Format(time.RFC3339))
	default:
		return false
	}
	return true
}

// PersistentVolumeClaim conditions. The leader sets them and removes them when they no longer
// apply.
const (
	// ClaimNearlyFull means that a claim's volume uses most of its requested size.
	ClaimNearlyFull corev1.PersistentVolumeClaimConditionType = "NearlyFull"
	// ClaimFillsDisk means that the node's disk is nearly full and this claim's volume is the
	// largest on it.
	ClaimFillsDisk corev1.PersistentVolumeClaimConditionType = "FillsDisk"
)

// AnnotationKeptFor holds how long a PersistentVolume has been retained since its claim was
// deleted, measured by a monotonic clock.
const AnnotationKeptFor = "skein.dev/kept-for"

// AnnotationVolumeClaim holds the labels and settings of a PersistentVolume's claim, as JSON
// metadata, so that "skein volume undelete" can restore them.
const AnnotationVolumeClaim = "skein.dev/claim"

// AnnotationNamespaceSettings is set on the PersistentVolumes of a deleted namespace. Its value is
// the namespace's settings in JSON, and "skein volume undelete" reads it.
const AnnotationNamespaceSettings = "volume.skein.dev/namespace"

// KeptFor returns the recorded time for which a released volume has been retained.
func KeptFor(v *corev1.PersistentVolume) time.Duration {
	d, err := time.ParseDuration(v.Annotations[AnnotationKeptFor])
	if err != nil {
		return 0
	}
	return d
}

// RecordKept records how long a released volume has been retained. If the wall clock has jumped, it
// also corrects the retention deadline.
func RecordKept(v *corev1.PersistentVolume, kept time.Duration, now time.Time) {
	annotate(v, AnnotationKeptFor, kept.Truncate(time.Second).String())
	until, _ := KeptUntil(v)
	if corrected := now.Add(KeepDeleted - kept); corrected.Sub(until).Abs() > time.Hour {
		annotate(v, AnnotationKeptUntil, corrected.UTC().Format(time.RFC3339))
	}
}
