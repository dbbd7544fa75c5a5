package backup

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// AnnotationStatus holds a Status as JSON on a PersistentVolume, in stored formats before 12.
const AnnotationStatus = "skein.dev/volume-backup"

// BackedUp is the condition of a PersistentVolumeClaim that tells people the same.
const BackedUp corev1.PersistentVolumeClaimConditionType = "BackedUp"

// A Status is what came of the backups of a volume that are made by themselves.
type Status struct {
	// Due is the time that the last one was made for; the zero time: there is none.
	Due   time.Time `json:"due,omitzero"`
	ID    string    `json:"id,omitempty"`
	Bytes int64     `json:"bytes,omitempty"`
	// Problem is why there is no newer one, and Since when that began.
	Problem string    `json:"problem,omitempty"`
	Since   time.Time `json:"since,omitzero"`
}

// maxProblem bounds what is kept of a failure, in bytes.
const maxProblem = 500

// Fail notes that a backup was not made.
func (s *Status) Fail(why error, now time.Time) {
	if s.Problem == "" {
		s.Since = now.UTC().Truncate(time.Second)
	}
	s.Problem = why.Error()
	if len(s.Problem) > maxProblem {
		s.Problem = s.Problem[:maxProblem] + "…"
	}
}

// Tell writes a status into the claim of the volume.
func (s *Status) Tell(claim *corev1.PersistentVolumeClaim, now time.Time) {
	c := corev1.PersistentVolumeClaimCondition{Type: BackedUp, Status: corev1.ConditionTrue, Reason: "Stored", Message: "the last backup is " + s.ID}
	if s.Problem != "" {
		last := "there is no backup yet"
		if s.ID != "" {
			last = "the last backup is " + s.ID
		}
		c.Status, c.Reason, c.Message = corev1.ConditionFalse, "BackupFailed", last+": "+s.Problem
	}
	c.LastTransitionTime, c.LastProbeTime = metav1.Time{Time: now}.Rfc3339Copy(), metav1.Time{Time: s.Due}.Rfc3339Copy()
	at := slices.IndexFunc(claim.Status.Conditions, func(c corev1.PersistentVolumeClaimCondition) bool { return c.Type == BackedUp })
	if at < 0 {
		claim.Status.Conditions = append(claim.Status.Conditions, c)
		return
	}
	if was := claim.Status.Conditions[at]; was.Status == c.Status {
		c.LastTransitionTime = was.LastTransitionTime
	}
	claim.Status.Conditions[at] = c
}
