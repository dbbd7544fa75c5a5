package storage

import (
	"errors"

	corev1 "k8s.io/api/core/v1"
)

// AnnotationWhenFull on a claim selects what happens to a write for which the disks of its thin
// volume have no room. It can be changed at any time.
const AnnotationWhenFull = "skein.dev/when-full"

// The values of AnnotationWhenFull.
const (
	WhenFullFail = "fail"
	WhenFullWait = "wait"
)

func checkWhenFull(text string) error {
	if text != WhenFullFail && text != WhenFullWait {
		return errors.New(`must be "fail" or "wait"`)
	}
	return nil
}

// IsLimited reports whether a volume's file system offers only the space that its disks have. claim
// may be nil.
func (s *MirrorState) IsLimited(claim *corev1.PersistentVolumeClaim) bool {
	if !s.Thin {
		return false
	}
	if claim == nil || claim.Annotations[AnnotationWhenFull] == "" {
		return s.Limited
	}
	return claim.Annotations[AnnotationWhenFull] == WhenFullFail
}
