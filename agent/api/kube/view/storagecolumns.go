package view

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
)

// storageColumns returns the columns that Kubernetes prints for a storage kind, or nil for any
// other kind. The descriptors of these kinds only define the columns of "skein get".
func storageColumns(k *object.Kind) []kind.Column {
	same := func(name string) kind.Column {
		c := k.Columns[slices.IndexFunc(k.Columns, func(c kind.Column) bool { return c.Name == strings.ToUpper(name) })]
		c.Name = name
		return c
	}
	blank := func(name string) kind.Column { // a cell without a value is empty
		cell := same(name).Cell
		return kind.Column{Name: name, Cell: func(obj object.Object, opt *kind.TableOptions) string {
			return strings.TrimPrefix(cell(obj, opt), kind.None)
		}}
	}
	// skein refuses volumes with any other mode or with an attributes class.
	attributesClass := text("VolumeAttributesClass", func(object.Object) string { return "<unset>" })
	volumeMode := text("VolumeMode", func(object.Object) string { return string(corev1.PersistentVolumeFilesystem) })
	volumeMode.Wide = true

	switch k.Name {
	case object.KindPersistentVolumeClaim:
		modes := kind.Column{Name: "Access Modes", Cell: func(obj object.Object, opt *kind.TableOptions) string {
			if obj.(*corev1.PersistentVolumeClaim).Spec.VolumeName == "" {
				return ""
			}
			return same("Access Modes").Cell(obj, opt)
		}}
		return []kind.Column{
			same("Name"), same("Status"), blank("Volume"), blank("Capacity"), modes, text("StorageClass", claimClass),
			attributesClass, ageColumn, volumeMode,
		}
	case object.KindPersistentVolume:
		return []kind.Column{
			same("Name"), same("Capacity"), same("Access Modes"), same("Reclaim Policy"), same("Status"), blank("Claim"), blank("StorageClass"),
			attributesClass, text("Reason", func(v *corev1.PersistentVolume) string { return v.Status.Reason }), ageColumn, volumeMode,
		}
	case object.KindStorageClass:
		expansion := same("AllowVolumeExpansion")
		expansion.Type = undeclaredBoolean
		return []kind.Column{same("Name"), same("Provisioner"), same("ReclaimPolicy"), same("VolumeBindingMode"), expansion, ageColumn}
	}
	return nil
}

func claimClass(c *corev1.PersistentVolumeClaim) string {
	return *cmp.Or(c.Spec.StorageClassName, new(c.Annotations[corev1.BetaStorageClassAnnotation]))
}
