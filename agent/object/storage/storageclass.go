// Package storage describes StorageClasses, PersistentVolumes and claims, and the rules for binding
// claims to volumes. It writes nothing to the store; callers commit its results.
package storage

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// StorageClassKind describes StorageClasses.
func StorageClassKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "StorageClass", APIVersion: "storage.k8s.io/v1", Plural: "storageclasses", Short: "sc", Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Immutable Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields:  classRules,
	}, kind.Parts[storagev1.StorageClass]{Columns: classColumns, Default: defaultClass, Validate: validateClass})
}

// LocalSharedWarning describes what a shared claim gets if no PersistentVolume matches it.
func LocalSharedWarning(c *corev1.PersistentVolumeClaim) string {
	mode := corev1.ReadWriteMany
	if !slices.Contains(c.Spec.AccessModes, mode) {
		mode = corev1.ReadOnlyMany
	}
	return "no matching PersistentVolume supports " + string(mode) + ", so the claim gets a local volume and all its Pods run on one node; to share the data between " +
		"nodes, apply an NFS PersistentVolume together with the claim"
}

// Shared reports whether a claim requests access from several nodes.
func Shared(c *corev1.PersistentVolumeClaim) bool {
	return slices.Contains(c.Spec.AccessModes, corev1.ReadWriteMany) || slices.Contains(c.Spec.AccessModes, corev1.ReadOnlyMany)
}

const (
	// AnnotationDefaultClass is "true" on the class that claims get by default.
	AnnotationDefaultClass = "storageclass.kubernetes.io/is-default-class"
	// NoProvisioner is the provisioner of classes whose volumes are created manually.
	NoProvisioner = "kubernetes.io/no-provisioner"
	// Provisioner is the name of skein's built-in provisioner.
	Provisioner = "skein.dev/local"
)

var classRules = []schema.Rule{
	schema.Accept("provisioner", "parameters.*", "mountOptions", "allowVolumeExpansion"),
	schema.AcceptOnly("reclaimPolicy", []string{"Delete", "Retain"}, "use Retain, and empty the volume from a Pod before reusing it"),
	schema.Accept("volumeBindingMode"),
	schema.Refuse("remove it; a volume is created where its first Pod runs, so set a nodeSelector on the Pod instead",
		"allowedTopologies.matchLabelExpressions.key", "allowedTopologies.matchLabelExpressions.values"),
}

func defaultClass(c *storagev1.StorageClass) {
	schema.SetDefault(&c.ReclaimPolicy, corev1.PersistentVolumeReclaimDelete)
	mode := storagev1.VolumeBindingWaitForFirstConsumer // a volume is tied to one node, so the Pod must choose the node first
	if c.Provisioner == NoProvisioner {
		mode = storagev1.VolumeBindingImmediate
	}
	schema.SetDefault(&c.VolumeBindingMode, mode)
}

func validateClass(p *schema.Problems, c *storagev1.StorageClass) {
	if c.Provisioner == "" {
		p.Hint("provisioner", "use "+Provisioner+", or "+NoProvisioner+" if you create the volumes yourself", "is required")
	}
	if m := *c.VolumeBindingMode; m != storagev1.VolumeBindingImmediate && m != storagev1.VolumeBindingWaitForFirstConsumer {
		p.Add("volumeBindingMode", "%q: must be WaitForFirstConsumer or Immediate", schema.Clip(string(m)))
	}
	validateAutomatic(p, c)
}

// IsDefault reports whether c is marked as the default class.
func IsDefault(c *storagev1.StorageClass) bool {
	return c.Annotations[AnnotationDefaultClass] == "true" || c.Annotations["storageclass.beta.kubernetes.io/is-default-class"] == "true"
}

// AllowsExpansion reports whether claims of a class can be expanded. A nil class allows it.
func AllowsExpansion(c *storagev1.StorageClass) bool {
	return c == nil || c.AllowVolumeExpansion == nil || *c.AllowVolumeExpansion
}
