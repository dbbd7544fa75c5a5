package storage

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

var volumeColumns = []kind.ColumnOf[corev1.PersistentVolume]{
	{Name: "NAME", Cell: func(v *corev1.PersistentVolume, _ *kind.TableOptions) string { return v.Name }},
	{Name: "CAPACITY", Cell: func(v *corev1.PersistentVolume, _ *kind.TableOptions) string {
		return v.Spec.Capacity.Storage().String()
	}},
	{Name: "ACCESS MODES", Cell: func(v *corev1.PersistentVolume, _ *kind.TableOptions) string {
		return accessModes(v.Spec.AccessModes)
	}},
	{Name: "RECLAIM POLICY", Cell: func(v *corev1.PersistentVolume, _ *kind.TableOptions) string {
		return string(v.Spec.PersistentVolumeReclaimPolicy)
	}},
	{Name: "STATUS", Cell: func(v *corev1.PersistentVolume, _ *kind.TableOptions) string {
		if v.DeletionTimestamp != nil {
			return "Terminating"
		}
		return string(v.Status.Phase)
	}},
	{Name: "CLAIM", Cell: func(v *corev1.PersistentVolume, _ *kind.TableOptions) string {
		if v.Spec.ClaimRef == nil {
			return kind.None
		}
		return v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name
	}},
	{Name: "STORAGECLASS", Cell: func(v *corev1.PersistentVolume, _ *kind.TableOptions) string {
		return kind.OrNone(v.Spec.StorageClassName)
	}},
	{Name: "NODE", Cell: func(v *corev1.PersistentVolume, _ *kind.TableOptions) string { return kind.OrNone(VolumeNode(v)) }},
	{Name: kind.ColumnAge, Cell: func(v *corev1.PersistentVolume, _ *kind.TableOptions) string {
		return kind.Stamp(v.CreationTimestamp.Time)
	}},
}
