package storage

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

const (
	// AnnotationVolumeUnused is on a PersistentVolume with data that no Pod uses: since when.
	AnnotationVolumeUnused = "skein.dev/unused-since"
	// AnnotationVolumeDiscarded is "true" on a PersistentVolume whose data was given up with its
	// claim: it is kept as that of any deleted claim is, and only an undelete brings it back.
	// The next claim of that name begins empty.
	AnnotationVolumeDiscarded = "skein.dev/discarded"
)

// DiscardVolume notes that the claim of a volume is gone, and that no other gets the data for its
// name alone.
func DiscardVolume(v *corev1.PersistentVolume, until time.Time) {
	ReleaseVolume(v, until)
	v.Annotations[AnnotationVolumeDiscarded] = "true"
}

// Discarded tells whether a claim gets the data of a volume only if it names the volume.
func Discarded(v *corev1.PersistentVolume) bool {
	return v.Annotations[AnnotationVolumeDiscarded] != ""
}

// VolumeLastUsed tells when the last Pod that used a volume ended. It is false while one uses it,
// and of a volume that none ever did.
func VolumeLastUsed(v *corev1.PersistentVolume) (at time.Time, ok bool) {
	if at, err := time.Parse(time.RFC3339, v.Annotations[AnnotationVolumeUnused]); err == nil {
		return at, true
	}
	if until, released := KeptUntil(v); released { // its claim was deleted while a Pod used it
		return until.Add(-KeepDeleted), true
	}
	return time.Time{}, false
}

// NoteVolumeUse writes whether a Pod uses a volume now. It answers whether that is news.
func NoteVolumeUse(v *corev1.PersistentVolume, used bool, now time.Time) (changed bool) {
	unused := v.Annotations[AnnotationVolumeUnused] != ""
	switch {
	case used && unused:
		delete(v.Annotations, AnnotationVolumeUnused)
	case !used && !unused && v.Annotations[AnnotationVolumeNew] == "":
		annotate(v, AnnotationVolumeUnused, now.UTC().Format(time.RFC3339))
	default:
		return false
	}
	return true
}

// Conditions of a PersistentVolumeClaim that the leader writes, and removes when they are over.
const (
	// ClaimNearlyFull says that a claim's volume holds most of what the claim asks for.
	ClaimNearlyFull corev1.PersistentVolumeClaimConditionType = "NearlyFull"
	// ClaimFillsDisk says that the disk of its node is nearly full, and that no volume holds more
	// of it.
	ClaimFillsDisk corev1.PersistentVolumeClaimConditionType = "FillsDisk"
)

// AnnotationKeptFor is on a PersistentVolume whose claim was deleted: for how long its data has
// been kept since, by a clock that does not jump.
const AnnotationKeptFor = "skein.dev/kept-for"

// AnnotationVolumeClaim is on a PersistentVolume, and has the labels and settings of its claim, as JSON
// of its metadata: "skein volume undelete" gives them back.
const AnnotationVolumeClaim = "skein.dev/claim"

// KeptFor returns for how long the data of a released volume has been kept, as far as it was noted.
func KeptFor(v *corev1.PersistentVolume) time.Duration {
	d, err := time.ParseDuration(v.Annotations[AnnotationKeptFor])
	if err != nil {
		return 0
	}
	return d
}

// NoteKept writes for how long the data of a released volume has been kept. Where the wall clock
// has gone otherwise, the time at which the data goes is set right.
func NoteKept(v *corev1.PersistentVolume, kept time.Duration, now time.Time) {
	annotate(v, AnnotationKeptFor, kept.Truncate(time.Second).String())
	until, _ := KeptUntil(v)
	if right := now.Add(KeepDeleted - kept); right.Sub(until).Abs() > time.Hour {
		annotate(v, AnnotationKeptUntil, right.UTC().Format(time.RFC3339))
	}
}
