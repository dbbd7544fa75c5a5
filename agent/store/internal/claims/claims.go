// Package claims checks claims, volumes and StorageClasses, and warns about the data that a workload
// would get or could corrupt.
package claims

import (
	"fmt"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// Rules checks the writes that concern storage.
type Rules struct {
	Rows func() *state.Store
	Now  func() time.Time
}

// WarnStorage warns about a new claim, volume or class that may not work as the user expects.
func (ru *Rules) WarnStorage(applied *request.Set, i int) ([]string, error) {
	obj := applied.Out.Objects[i]
	set := applied.Out.Objects
	if applied.Out.Results[i].Action != manifest.Created {
		return nil, nil
	}
	switch o := obj.(type) {
	case *corev1.PersistentVolumeClaim:
		if retained, err := ru.volumeFor(object.KeyOf(o)); err != nil || retained != nil && !storage.Shared(o) {
			return nil, err // WarnReusedData covers this case
		}
		inventory, err := lookup.StorageInventory(ru.Rows(), set)
		if err != nil {
			return nil, err
		}
		return ru.claimWarnings(o, inventory, "persistentvolumeclaim/"+o.Name)
	case *appsv1.StatefulSet:
		if len(o.Spec.VolumeClaimTemplates) == 0 {
			return nil, nil
		}
		inventory, err := lookup.StorageInventory(ru.Rows(), set)
		if err != nil {
			return nil, err
		}
		var out []string
		for i := range o.Spec.VolumeClaimTemplates {
			c := o.Spec.VolumeClaimTemplates[i].DeepCopy()
			warnings, err := ru.claimWarnings(c, inventory, "statefulset/"+o.Name+": claim template "+c.Name)
			if err != nil {
				return nil, err
			}
			out = append(out, warnings...)
		}
		return out, nil
	case *corev1.PersistentVolume:
		return ru.warnVolume(o)
	case *storagev1.StorageClass:
		return warnStorageClass(o), nil
	}
	return nil, nil
}

// claimWarnings explains which kind of volume a new claim gets if no existing volume matches.
// subject names the claim in the warnings.
func (ru *Rules) claimWarnings(c *corev1.PersistentVolumeClaim, inventory *storage.Inventory, subject string) ([]string, error) {
	offer := inventory.Offer(c)
	switch {
	case len(offer.Volumes) > 0:
		return nil, nil
	case offer.WaitReason != "":
		return []string{subject + " " + offer.WaitReason + "; " + offer.Remedy}, nil
	case inventory.Mirrors(c) && !inventory.Automatic(c):
		return ru.mirroredWarnings(c, subject), nil
	}
	var out []string
	if inventory.Automatic(c) {
		var err error
		out, err = ru.automaticWarnings(c, subject)
		if err != nil {
			return nil, err
		}
	}
	if storage.Shared(c) {
		out = append(out, subject+": "+storage.LocalSharedWarning(c))
		for _, name := range slices.Sorted(maps.Keys(inventory.Volumes)) {
			if v := inventory.Volumes[name]; v.Spec.NFS != nil && v.Spec.ClaimRef == nil {
				return append(out, fmt.Sprintf("%s does not match persistentvolume %s, which %s", subject, name, storage.Mismatch(v, c, offer.Class))), nil
			}
		}
	}
	if offer.Class != "" && offer.Found == nil {
		out = append(out, fmt.Sprintf("%s: StorageClass %q does not exist; the claim gets a local volume on the node of its first Pod", subject, offer.Class))
	}
	if inventory.MissesDefault(c) {
		out = append(out, subject+" is not mirrored, because the default class applies only to claims without storageClassName")
	}
	if v := matchIgnoringClass(c, inventory); v != nil && storage.Similar(v, c) {
		out = append(out, fmt.Sprintf("%s gets a new volume instead of persistentvolume %s; to use that volume, set storageClassName: %q", subject, v.Name, v.Spec.StorageClassName))
	}
	return out, nil
}

// matchIgnoringClass returns a user-created volume that would match the claim if their classes were
// equal.
func matchIgnoringClass(c *corev1.PersistentVolumeClaim, inventory *storage.Inventory) (first *corev1.PersistentVolume) {
	for _, v := range inventory.Volumes {
		if storage.IsManual(v) && storage.Mismatch(v, c, v.Spec.StorageClassName) == "" && (first == nil || v.Name < first.Name) {
			first = v
		}
	}
	return first
}

func (ru *Rules) warnVolume(v *corev1.PersistentVolume) ([]string, error) {
	nodes := 0
	matched := false
	for _, row := range ru.Rows().List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		nodes++
		matched = matched || storage.Reaches(v, n.Name, n.Labels)
	}
	var out []string
	subject := "persistentvolume/" + v.Name
	if source := storage.Remote(&v.Spec); source != "" {
		return []string{fmt.Sprintf("%s: no node has a driver for %s, so Pods that use this volume will not start; to start "+
			"with an empty volume, remove this object and the claim's volumeName", subject, source)}, nil
	}
	if where := storage.AffinityText(v); where != "" && !matched && nodes > 0 {
		out = append(out, fmt.Sprintf(`%s requires a node with %s, but no node matches; run "skein get nodes" to list the nodes`, subject, where))
	}
	if v.Spec.HostPath != nil && v.Spec.NodeAffinity == nil && nodes > 1 {
		out = append(out, fmt.Sprintf("%s does not specify a node, so it will permanently use %s on the node where its first Pod "+
			"runs; set nodeAffinity to choose the node", subject, v.Spec.HostPath.Path))
	}
	return out, nil
}

func warnStorageClass(c *storagev1.StorageClass) (out []string) {
	subject := "storageclass/" + c.Name
	if !slices.Contains([]string{storage.Provisioner, storage.MirroredProvisioner, storage.NoProvisioner}, c.Provisioner) {
		out = append(out, fmt.Sprintf("%s: its claims get local volumes on the nodes' disks; provisioner %s is not used", subject, c.Provisioner))
	}
	if len(c.Parameters) > 0 || len(c.MountOptions) > 0 {
		out = append(out, subject+": its parameters and mountOptions have no effect")
	}
	return out
}

// CheckGrowth rejects expanding a claim if its class forbids expansion, or if the new size exceeds
// the capacity of the user-created volume or of the node's disk.
func (ru *Rules) CheckGrowth(obj object.Object, before *state.Row) error {
	c, ok := obj.(*corev1.PersistentVolumeClaim)
	if !ok || before == nil {
		return nil
	}
	old, err := object.Decode[corev1.PersistentVolumeClaim](before)
	if err != nil {
		return err
	}
	size := c.Spec.Resources.Requests[corev1.ResourceStorage]
	oldSize := old.Spec.Resources.Requests[corev1.ResourceStorage]
	if size.Cmp(oldSize) <= 0 {
		return nil
	}
	inventory, err := lookup.StorageInventory(ru.Rows(), nil)
	if err != nil {
		return err
	}
	if class := inventory.Classes[inventory.BindingClass(c)]; !storage.AllowsExpansion(class) {
		return reject.WithField(sizeField, reject.Errorf(reject.Refused, "ask a user with the admin role to set allowVolumeExpansion: true on the StorageClass",
			"persistentvolumeclaim %q cannot grow from %s to %s: StorageClass %s does not allow "+
				"expansion; nothing was changed", c.Name, oldSize.String(), size.String(), class.Name))
	}
	v := inventory.Volumes[old.Spec.VolumeName]
	if v != nil && storage.OwnershipOf(v).Mirrored {
		return reject.WithField(sizeField, ru.checkMirrorGrowth(c, v))
	}
	if v != nil && !storage.IsManual(v) {
		return reject.WithField(sizeField, ru.checkDisk(c, storage.VolumeNode(v)))
	}
	if v == nil || v.Spec.Capacity.Storage().Cmp(size) >= 0 {
		return nil
	}
	return reject.WithField(sizeField, reject.Errorf(reject.Refused, "enlarge the disk, then ask a user with the admin role to raise spec.capacity.storage on the PersistentVolume",
		"persistentvolumeclaim %q cannot grow to %s: persistentvolume %s has a capacity of %s; nothing was changed", c.Name, size.String(), v.Name, v.Spec.Capacity.Storage()))
}

// checkDisk rejects a claim that is larger than the disk of the node that stores its data.
func (ru *Rules) checkDisk(c *corev1.PersistentVolumeClaim, name string) error {
	row, exists := ru.Rows().Get(state.Key{Kind: object.KindNode, Name: name})
	if !exists {
		return nil
	}
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return err
	}
	size := c.Spec.Resources.Requests[corev1.ResourceStorage]
	disk := n.Status.Capacity[corev1.ResourceEphemeralStorage]
	if disk.IsZero() || size.Cmp(disk) <= 0 {
		return nil
	}
	return reject.Errorf(reject.Refused, "request a smaller size", "persistentvolumeclaim %q cannot grow to %s: its data is on %s, whose disk size is %s; nothing was changed", c.Name, size.String(), name, bytesize.Binary(disk.Value()))
}

// KeepVolumeAnnotations preserves the volume annotations when a user writes a Pod, Node or
// PersistentVolume. Only the leader decides where data is stored and which data a Pod may mount.
func KeepVolumeAnnotations(obj object.Object, before *state.Row) error {
	var keys []string
	switch object.KeyOf(obj).Kind {
	case object.KindPod, object.KindNode:
		keys = storage.VolumeAnnotations
	case object.KindPersistentVolume:
		keys = storage.ClusterAnnotations
	default:
		return nil
	}
	var oldAnnotations map[string]string
	if before != nil {
		old, err := object.DecodeAny(before)
		if err != nil {
			return err
		}
		oldAnnotations = old.GetAnnotations()
	}
	annotations := obj.GetAnnotations()
	if !slices.ContainsFunc(keys, func(key string) bool { return annotations[key] != oldAnnotations[key] }) {
		return nil
	}
	annotations = maps.Clone(annotations)
	if annotations == nil {
		annotations = map[string]string{}
	}
	for _, key := range keys {
		delete(annotations, key)
		if oldAnnotations[key] != "" {
			annotations[key] = oldAnnotations[key]
		}
	}
	obj.SetAnnotations(annotations)
	return nil
}
