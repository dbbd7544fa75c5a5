package storage

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

const (
	// AnnotationMirrored is "false" on a claim that gets a directory although its class is automatic.
	// It is read only when the volume is created.
	AnnotationMirrored = "skein.dev/mirrored"
	// AnnotationVolumeNotMirrored is set on a directory that was created while an automatic class
	// applied. It holds the reason.
	AnnotationVolumeNotMirrored = "skein.dev/volume-not-mirrored"
)

// maxAutomaticSize is below mirrorstate.MaxSize, because a file on ext4 cannot quite have that size.
const maxAutomaticSize = mirrorstate.MaxSize - 1<<30

// Automatic reports whether a claim's class is automatic.
func (s *Inventory) Automatic(c *corev1.PersistentVolumeClaim) bool {
	return IsAutomatic(s.Classes[s.ClassOf(c)])
}

// BindingClass is like ClassOf, but a claim that is automatic only by default has no class. It
// binds as it would without a default class, and the class's name is never written to it. The claim
// and its backups therefore do not depend on that class.
func (s *Inventory) BindingClass(c *corev1.PersistentVolumeClaim) string {
	namesClass := c.Spec.StorageClassName != nil || c.Annotations[corev1.BetaStorageClassAnnotation] != ""
	if !namesClass && s.Automatic(c) {
		return ""
	}
	return s.ClassOf(c)
}

// MissesDefault reports whether a claim would be automatic if it did not name a class that does not
// exist.
func (s *Inventory) MissesDefault(c *corev1.PersistentVolumeClaim) bool {
	name := s.ClassOf(c)
	unknown := name != "" && name != ClassMirrored && s.Classes[name] == nil
	return unknown && s.Automatic(&corev1.PersistentVolumeClaim{})
}

// RequestsThin reports whether a claim has AnnotationThin.
func RequestsThin(c *corev1.PersistentVolumeClaim) bool {
	return c.Annotations[AnnotationThin] == "true"
}

// DirectoryReason returns why a claim of an automatic class gets a directory on any node, or "".
// intended is true if the claim asks for no mirror, so that the user needs no warning.
func DirectoryReason(c *corev1.PersistentVolumeClaim) (why string, intended bool) {
	switch options := DirectoryOptions(c); {
	case c.Annotations[AnnotationMirrored] == "false":
		return "its annotation " + AnnotationMirrored + " is false", true
	case core.IsEphemeralClaim(c):
		return "it is deleted with its Pod", true
	case DesiredReplicas(c) == 0:
		return "its annotation " + AnnotationCopies + " is 0", true
	case len(options) > 0:
		return "its annotation " + options[0] + " applies only to a directory", false
	case c.Spec.Resources.Requests.Storage().CmpInt64(maxAutomaticSize) > 0:
		return "a mirrored volume must be smaller than " + bytesize.BinaryWithUnit(mirrorstate.MaxSize), false
	}
	return "", false
}

// DirectoryOptions returns those of a claim's annotations that a mirrored volume ignores.
func DirectoryOptions(c *corev1.PersistentVolumeClaim) (keys []string) {
	for _, key := range []string{AnnotationOnNodeLoss, AnnotationSyncInterval} {
		if c.Annotations[key] != "" {
			keys = append(keys, key)
		}
	}
	return keys
}

// IsAutomaticVolume reports whether a mirrored volume takes the place of a directory. Commands that
// are meant for a directory then succeed on it. c is the volume's claim.
func IsAutomaticVolume(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	o := OwnershipOf(v)
	return o.Mirrored && o.Thin && (o.DeviceSize > 0 || !RequestsThin(c))
}

// GrowsAtOnce reports whether a volume can grant a claim's request without growing a file system.
func GrowsAtOnce(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	o := OwnershipOf(v)
	return !o.Mirrored || c.Spec.Resources.Requests.Storage().CmpInt64(o.DeviceSize) <= 0
}

// SetNotMirrored records why a new volume is a directory.
func SetNotMirrored(v *corev1.PersistentVolume, why string) {
	annotate(v, AnnotationVolumeNotMirrored, why)
}

func checkThin(text string) error {
	if text != "true" && text != "false" {
		return errors.New(`must be "true" or "false"`)
	}
	return nil
}

func checkMirrored(text string) error {
	if text != "false" {
		return fmt.Errorf(`must be "false"; to request a mirrored volume, set storageClassName: %s`, ClassMirrored)
	}
	return nil
}

func validateAutomatic(p *schema.Problems, c *storagev1.StorageClass) {
	path := schema.Keyed("metadata.annotations", AnnotationAutomatic)
	switch value, set := c.Annotations[AnnotationAutomatic]; {
	case !set, value == "false":
	case value != "true":
		p.Add(path, `%q: must be "true" or "false"`, schema.Clip(value))
	case c.Provisioner != MirroredProvisioner:
		p.Hint(path, "remove it, or change the provisioner", "is only valid with the provisioner %s", MirroredProvisioner)
	}
}
