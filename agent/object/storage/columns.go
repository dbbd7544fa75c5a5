package storage

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

func column[T any](name string, cell func(*T) string) kind.ColumnOf[T] {
	return kind.ColumnOf[T]{Name: name, Cell: func(obj *T, _ *kind.TableOptions) string { return cell(obj) }}
}

// optional returns a column whose empty cells are kind.None, except in the Kubernetes API.
func optional[T any](name string, cell func(*T) string) kind.ColumnOf[T] {
	c := column(name, func(obj *T) string { return kind.OrNone(cell(obj)) })
	c.Kubernetes = column(name, cell).Cell
	return c
}

// These two columns are constant, because skein refuses other modes and attributes classes.
func attributesColumn[T any]() kind.ColumnOf[T] {
	return kind.ColumnOf[T]{Name: "VolumeAttributesClass", Kubernetes: func(*T, *kind.TableOptions) string { return "<unset>" }}
}

func modeColumn[T any]() kind.ColumnOf[T] {
	return kind.ColumnOf[T]{Name: "VolumeMode", Wide: true, Kubernetes: func(*T, *kind.TableOptions) string { return string(corev1.PersistentVolumeFilesystem) }}
}

func phase[P ~string](obj kind.Object, phase P) string {
	if obj.GetDeletionTimestamp() != nil {
		return "Terminating"
	}
	return string(phase)
}

var volumeColumns = []kind.ColumnOf[corev1.PersistentVolume]{
	kind.NameColumn[corev1.PersistentVolume](),
	column("Capacity", func(v *corev1.PersistentVolume) string { return v.Spec.Capacity.Storage().String() }),
	column("Access Modes", func(v *corev1.PersistentVolume) string { return accessModes(v.Spec.AccessModes) }),
	column("Reclaim Policy", func(v *corev1.PersistentVolume) string { return string(v.Spec.PersistentVolumeReclaimPolicy) }),
	column("Status", func(v *corev1.PersistentVolume) string { return phase(v, v.Status.Phase) }),
	optional("Claim", func(v *corev1.PersistentVolume) string {
		if v.Spec.ClaimRef == nil {
			return ""
		}
		return v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name
	}),
	optional("StorageClass", func(v *corev1.PersistentVolume) string { return v.Spec.StorageClassName }),
	attributesColumn[corev1.PersistentVolume](),
	{Name: "Reason", Kubernetes: func(v *corev1.PersistentVolume, _ *kind.TableOptions) string { return v.Status.Reason }},
	{Name: "Node", SkeinOnly: true, Cell: func(v *corev1.PersistentVolume, _ *kind.TableOptions) string { return kind.OrNone(VolumeNode(v)) }},
	kind.AgeColumn[corev1.PersistentVolume](),
	modeColumn[corev1.PersistentVolume](),
}

var claimColumns = []kind.ColumnOf[corev1.PersistentVolumeClaim]{
	kind.NameColumn[corev1.PersistentVolumeClaim](),
	column("Status", func(c *corev1.PersistentVolumeClaim) string { return phase(c, c.Status.Phase) }),
	optional("Volume", func(c *corev1.PersistentVolumeClaim) string { return c.Spec.VolumeName }),
	optional("Capacity", func(c *corev1.PersistentVolumeClaim) string {
		if size, ok := c.Status.Capacity[corev1.ResourceStorage]; ok {
			return size.String()
		}
		return ""
	}),
	{
		Name: "Access Modes",
		Cell: func(c *corev1.PersistentVolumeClaim, _ *kind.TableOptions) string {
			return accessModes(c.Spec.AccessModes)
		},
		Kubernetes: func(c *corev1.PersistentVolumeClaim, _ *kind.TableOptions) string {
			if c.Spec.VolumeName == "" {
				return ""
			}
			return accessModes(c.Spec.AccessModes)
		},
	},
	{
		Name: "StorageClass",
		Cell: func(c *corev1.PersistentVolumeClaim, _ *kind.TableOptions) string {
			return kind.OrNone(*cmp.Or(c.Spec.StorageClassName, new("")))
		},
		Kubernetes: func(c *corev1.PersistentVolumeClaim, _ *kind.TableOptions) string {
			return *cmp.Or(c.Spec.StorageClassName, new(c.Annotations[corev1.BetaStorageClassAnnotation]))
		},
	},
	attributesColumn[corev1.PersistentVolumeClaim](),
	kind.AgeColumn[corev1.PersistentVolumeClaim](),
	modeColumn[corev1.PersistentVolumeClaim](),
}

var classColumns = []kind.ColumnOf[storagev1.StorageClass]{
	column("Name", func(c *storagev1.StorageClass) string {
		if IsDefault(c) {
			return c.Name + " (default)"
		}
		return c.Name
	}),
	column("Provisioner", func(c *storagev1.StorageClass) string { return c.Provisioner }),
	column("ReclaimPolicy", func(c *storagev1.StorageClass) string { return string(*c.ReclaimPolicy) }),
	column("VolumeBindingMode", func(c *storagev1.StorageClass) string { return string(*c.VolumeBindingMode) }),
	{Name: "AllowVolumeExpansion", Type: kind.UndeclaredBoolean, Cell: func(c *storagev1.StorageClass, _ *kind.TableOptions) string {
		return strconv.FormatBool(AllowsExpansion(c))
	}},
	kind.AgeColumn[storagev1.StorageClass](),
}

var shortModes = map[corev1.PersistentVolumeAccessMode]string{
	corev1.ReadWriteOnce: "RWO", corev1.ReadWriteOncePod: "RWOP", corev1.ReadWriteMany: "RWX", corev1.ReadOnlyMany: "ROX",
}

// accessModes abbreviates access modes as kubectl does.
func accessModes(modes []corev1.PersistentVolumeAccessMode) string {
	var out []string
	for _, m := range modes {
		if short := shortModes[m]; !slices.Contains(out, short) {
			out = append(out, short)
		}
	}
	return strings.Join(out, ",")
}
