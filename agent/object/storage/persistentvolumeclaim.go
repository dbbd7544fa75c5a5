package storage

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// PersistentVolumeClaimKind describes PersistentVolumeClaims.
func PersistentVolumeClaimKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "PersistentVolumeClaim", APIVersion: "v1", Short: "pvc", Namespaced: true, Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable PodTemplate Scale Index RestoreStatus",
		Fields:  claimRules,
	}, kind.Parts[corev1.PersistentVolumeClaim]{
		Columns: claimColumns, Default: defaultClaim, Immutable: immutableClaim, Health: claimHealth, Explain: explainClaim,
		Validate: func(p *schema.Problems, c *corev1.PersistentVolumeClaim) {
			podspec.ValidateClaimSpec(p, &c.Spec, "spec")
		},
		Spec: func(c *corev1.PersistentVolumeClaim) any { return &c.Spec },
		Status: func(next, old *corev1.PersistentVolumeClaim) {
			next.Status = old.Status
			if next.Spec.VolumeName == "" {
				next.Spec.VolumeName = old.Spec.VolumeName
			}
			if next.Spec.StorageClassName == nil {
				next.Spec.StorageClassName = old.Spec.StorageClassName
			}
		},
	})
}

var claimRules = append(schema.Within("spec", podspec.ClaimFields), schema.ClusterSets("status"))

func defaultClaim(c *corev1.PersistentVolumeClaim) {
	dropDriverFinalizers(c)
	podspec.DefaultClaimSpec(&c.Spec)
	if class := c.Annotations[corev1.BetaStorageClassAnnotation]; class != "" && c.Spec.StorageClassName == nil {
		c.Spec.StorageClassName = &class // Kubernetes still honors the beta annotation
	}
	if c.Status.Phase == "" {
		c.Status.Phase = corev1.ClaimPending
	}
}

func immutableClaim(next, old *corev1.PersistentVolumeClaim, p *schema.Problems) {
	const hint = "create another claim, or delete this one first; its data is retained for a while"
	nextSpec := next.Spec.DeepCopy()
	oldSpec := old.Spec.DeepCopy()
	size := nextSpec.Resources.Requests[corev1.ResourceStorage]
	oldSize := oldSpec.Resources.Requests[corev1.ResourceStorage]
	capacity := old.Status.Capacity[corev1.ResourceStorage] // a larger request that was never granted can be withdrawn
	if old.Spec.VolumeName != "" && capacity.IsZero() {
		capacity = oldSize
	}
	if size.Cmp(oldSize) < 0 && size.Cmp(capacity) < 0 {
		p.Hint("spec.resources.requests.storage", "keep or increase the size; a claim cannot shrink", "%s is less than %s", size.String(), capacity.String())
	}
	for _, f := range []struct {
		name              string
		nextSpec, oldSpec any
	}{
		{"accessModes", nextSpec.AccessModes, oldSpec.AccessModes},
		{"storageClassName", nextSpec.StorageClassName, oldSpec.StorageClassName},
		{"volumeName", nextSpec.VolumeName, oldSpec.VolumeName},
		{"selector", nextSpec.Selector, oldSpec.Selector},
		{"volumeMode", nextSpec.VolumeMode, oldSpec.VolumeMode},
	} {
		if f.name == "volumeName" && oldSpec.VolumeName == "" {
			continue // the claim is being bound
		}
		if f.name == "accessModes" && singleNodeWriter(oldSpec) && singleNodeWriter(nextSpec) {
			continue // only the scheduler distinguishes the two; package store checks the current users
		}
		if !schema.SameJSON(f.nextSpec, f.oldSpec) {
			p.Hint("spec."+f.name, hint, "cannot be changed on an existing claim")
		}
	}
}

// singleNodeWriter reports whether a claim's only access mode is ReadWriteOnce or ReadWriteOncePod.
func singleNodeWriter(s *corev1.PersistentVolumeClaimSpec) bool {
	return len(s.AccessModes) == 1 && (s.AccessModes[0] == corev1.ReadWriteOnce || s.AccessModes[0] == corev1.ReadWriteOncePod)
}
