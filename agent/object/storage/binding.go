package storage

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// An Inventory holds what claims can be bound to: the existing volumes, and the classes that
// provision new ones. The zero value is empty.
type Inventory struct {
	Classes map[string]*storagev1.StorageClass
	Volumes map[string]*corev1.PersistentVolume
}

// An Offer describes the volumes that an unbound claim can be bound to, or why there are none.
type Offer struct {
	// Volumes are the suitable volumes, best first. If there are any, the claim gets one of them.
	Volumes []*corev1.PersistentVolume
	// WaitReason is why the claim cannot get a volume now. It is empty if a volume will be
	// provisioned.
	WaitReason string
	// Remedy tells the user how to resolve WaitReason.
	Remedy string
	// Immediate means that the claim is bound without waiting for a Pod.
	Immediate bool
	// Class is the result of [Inventory.BindingClass]. Found is the StorageClass with that name, or
	// nil.
	Class string
	Found *storagev1.StorageClass
}

// ClassOf returns the name of a claim's class. A claim without one gets the default class, if there
// is one.
func (s *Inventory) ClassOf(c *corev1.PersistentVolumeClaim) string {
	if c.Spec.StorageClassName != nil {
		return *c.Spec.StorageClassName
	}
	if old := c.Annotations[corev1.BetaStorageClassAnnotation]; old != "" {
		return old
	}
	var newest *storagev1.StorageClass
	for _, class := range s.Classes {
		if IsDefault(class) && (newest == nil || cmp.Or(class.CreationTimestamp.Compare(newest.CreationTimestamp.Time), strings.Compare(newest.Name, class.Name)) > 0) {
			newest = class
		}
	}
	if newest == nil {
		return ""
	}
	return newest.Name
}

// Offer returns the volumes that an unbound claim can be bound to, or why there are none.
func (s *Inventory) Offer(c *corev1.PersistentVolumeClaim) Offer {
	out := Offer{Class: s.BindingClass(c)}
	out.Found = s.Classes[out.Class]
	out.Immediate = out.Found == nil || *out.Found.VolumeBindingMode == storagev1.VolumeBindingImmediate
	var mismatches []string
	hasManual := false // the class has manually created volumes
	for _, name := range slices.Sorted(maps.Keys(s.Volumes)) {
		v := s.Volumes[name]
		if v.Spec.StorageClassName == out.Class && IsManual(v) {
			hasManual = true
		}
		why := Mismatch(v, c, out.Class)
		if why == "" {
			out.Volumes = append(out.Volumes, v)
		} else if v.Spec.StorageClassName == out.Class && IsManual(v) || name == c.Spec.VolumeName {
			mismatches = append(mismatches, "persistentvolume "+name+" "+why)
		}
	}
	if len(out.Volumes) > 0 {
		slices.SortStableFunc(out.Volumes, func(a, b *corev1.PersistentVolume) int { return compare(a, b, c) })
		remote := func(v *corev1.PersistentVolume) bool { return Remote(&v.Spec) != "" }
		if remote(out.Volumes[0]) {
			out.Immediate = true // the claim's Pods wait for a driver, so no Pod will trigger the binding
		} else {
			out.Volumes = slices.DeleteFunc(out.Volumes, remote)
		}
		return out
	}
	switch {
	case c.Spec.VolumeName != "":
		out.WaitReason = "refers to persistentvolume " + c.Spec.VolumeName + ", which does not exist"
		out.Remedy = "apply that volume, or delete the claim and apply it without volumeName to get a new volume"
		if Provisioned(c.Spec.VolumeName) {
			out.Remedy = RestoreCommand(c.Namespace, c.Name) + ", or delete the claim and apply it without volumeName to get a new volume"
		}
		if id := c.Annotations[backup.AnnotationRestoredFrom]; id != "" && c.Status.Phase != corev1.ClaimLost {
			out.WaitReason = fmt.Sprintf("has not received its data from backup %.40s yet", id)
			out.Remedy = `wait for "skein backup restore", or run it again if it was interrupted`
		}
		if s.Volumes[c.Spec.VolumeName] != nil {
			out.WaitReason = "refers to an unsuitable volume: " + mismatches[0]
			out.Remedy = "change the volume, or delete the claim and apply it with volumeName changed or removed"
		}
		return out
	case c.Spec.Selector != nil:
		out.WaitReason = "needs a persistentvolume that matches its selector"
		out.Remedy = "create or label a matching volume, or delete the claim and apply it without a selector to get a new volume"
	case c.Spec.StorageClassName != nil && *c.Spec.StorageClassName == "":
		out.WaitReason = "has an empty storageClassName and needs a persistentvolume without a class"
		out.Remedy = "create such a volume, or delete the claim and apply it without storageClassName to get a new volume"
	case out.Found != nil && out.Found.Provisioner == NoProvisioner, out.Found == nil && out.Class != "" && hasManual:
		out.WaitReason = "needs a persistentvolume with storageClassName " + out.Class
		out.Remedy = "create such a volume, or delete the claim and apply it without storageClassName to get a new volume"
	default:
		return out
	}
	const maxListed = 3
	if n := len(mismatches); n > maxListed {
		mismatches = append(mismatches[:maxListed], fmt.Sprintf("and %d more are unsuitable", n-maxListed))
	}
	if len(mismatches) > 0 {
		out.WaitReason += ": " + strings.Join(mismatches, ", ")
	}
	return out
}

// SkipsRetained reports whether a claim ignores the retained data of a deleted claim with the same
// name. A shared claim ignores that data if another volume matches the claim, or if the claim waits
// for one. This lets the user move the claim to an NFS server.
func (s *Inventory) SkipsRetained(c *corev1.PersistentVolumeClaim) bool {
	if !Shared(c) {
		return false
	}
	offer := s.Offer(c)
	return len(offer.Volumes) > 0 || offer.WaitReason != ""
}

// Mismatch returns why a volume is unsuitable for a claim, or "" if it is suitable. class is the
// claim's class.
func Mismatch(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim, class string) string {
	size := c.Spec.Resources.Requests[corev1.ResourceStorage]
	capacity := v.Spec.Capacity[corev1.ResourceStorage]
	ref := v.Spec.ClaimRef
	named := ref != nil && ref.Namespace == c.Namespace && ref.Name == c.Name
	chosen := named || c.Spec.VolumeName == v.Name && c.Spec.StorageClassName == nil
	switch {
	case v.DeletionTimestamp != nil:
		return "is being deleted"
	case named && !IsManual(v) && c.Spec.VolumeName != v.Name:
		return "holds the data of an earlier claim with the same name" // package scheduler rebinds the volume to the claim, unless it was discarded
	case ref != nil && !named && ref.UID != "" && v.Status.Phase == corev1.VolumeReleased:
		return fmt.Sprintf("holds the data of the deleted claim %s/%s", ref.Namespace, ref.Name)
	case ref != nil && !named:
		return fmt.Sprintf("belongs to %s/%s", ref.Namespace, ref.Name)
	case c.Spec.VolumeName != "" && c.Spec.VolumeName != v.Name:
		return "is not the requested volume"
	case !chosen && v.Spec.StorageClassName != class:
		return fmt.Sprintf("has storageClassName %q", v.Spec.StorageClassName)
	case size.Cmp(capacity) > 0:
		return fmt.Sprintf("has a capacity of %s, less than %s", capacity.String(), size.String())
	}
	for _, mode := range c.Spec.AccessModes {
		// A managed volume keeps the mode that its claim had at first.
		if !slices.Contains(v.Spec.AccessModes, mode) && !(IsManaged(v) && singleNodeWriter(&c.Spec)) {
			return "does not support " + string(mode)
		}
	}
	if c.Spec.Selector != nil && !named {
		match, err := metav1.LabelSelectorAsSelector(c.Spec.Selector)
		if err != nil || !match.Matches(labels.Set(v.Labels)) {
			return "does not match the claim's selector"
		}
	}
	return ""
}

// compare orders volumes by suitability for a claim: first the volumes reserved for the claim, then
// the smallest, then those whose labels and name are most similar to the claim's.
func compare(a, b *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) int {
	named := func(v *corev1.PersistentVolume) int {
		if v.Spec.ClaimRef != nil {
			return 0
		}
		return 1
	}
	return cmp.Or(
		named(a)-named(b),
		a.Spec.Capacity.Storage().Cmp(*b.Spec.Capacity.Storage()),
		sharedLabels(b.Labels, c.Labels)-sharedLabels(a.Labels, c.Labels),
		commonPrefixLen(b.Name, c.Name)-commonPrefixLen(a.Name, c.Name),
		strings.Compare(a.Name, b.Name),
	)
}

// Similar reports whether a volume's labels or name suggest that it is intended for a claim.
func Similar(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	return sharedLabels(v.Labels, c.Labels) > 0 || commonPrefixLen(v.Name, c.Name) >= 4 || v.Name == c.Name
}

func sharedLabels(a, b map[string]string) (n int) {
	for key, value := range a {
		if got, ok := b[key]; ok && got == value {
			n++
		}
	}
	return n
}

func commonPrefixLen(a, b string) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

// A Match pairs a claim with a volume.
type Match struct {
	Claim  *corev1.PersistentVolumeClaim
	Volume *corev1.PersistentVolume
}

// Match assigns volumes to unbound claims in one pass. Claims with fewer suitable volumes go first,
// so that a small claim does not take the only volume that fits a large one. It skips claims that
// wait for a Pod or get a new volume.
func (s *Inventory) Match(claims []*corev1.PersistentVolumeClaim) []Match {
	choices := map[*corev1.PersistentVolumeClaim]int{}
	for _, c := range claims {
		if offer := s.Offer(c); offer.Immediate || c.Spec.VolumeName != "" {
			choices[c] = len(offer.Volumes)
		}
	}
	order := slices.DeleteFunc(slices.Clone(claims), func(c *corev1.PersistentVolumeClaim) bool { return choices[c] == 0 })
	slices.SortStableFunc(order, func(a, b *corev1.PersistentVolumeClaim) int {
		return cmp.Or(
			choices[a]-choices[b],
			b.Spec.Resources.Requests.Storage().Cmp(*a.Spec.Resources.Requests.Storage()),
			a.CreationTimestamp.Compare(b.CreationTimestamp.Time), strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name),
		)
	})
	remaining := Inventory{Classes: s.Classes, Volumes: maps.Clone(s.Volumes)}
	var out []Match
	for _, c := range order {
		if offer := remaining.Offer(c); len(offer.Volumes) > 0 {
			out = append(out, Match{c, offer.Volumes[0]})
			delete(remaining.Volumes, offer.Volumes[0].Name)
		}
	}
	return out
}

// Unbound reports whether a claim still needs a volume. v is the volume that the claim names, or
// nil if that volume does not exist.
func Unbound(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) bool {
	return c.Spec.VolumeName == "" || c.Status.Phase != corev1.ClaimBound && (v == nil || v.Spec.ClaimRef == nil)
}

// HoldsEarlierData reports whether a volume holds the data of an earlier claim with the same name.
func HoldsEarlierData(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	return v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != "" && v.Spec.ClaimRef.UID != c.UID
}

// Bind records the match in both objects.
func (m Match) Bind() {
	v := m.Volume
	c := m.Claim
	v.Spec.ClaimRef = &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: c.Namespace, Name: c.Name}
	ReclaimVolume(v, c)
	BindClaim(c, v)
}

// Release records that the claim of a manually created volume was deleted. A volume with the
// reclaim policy Delete is retained for a while, for a new claim with the same name.
func Release(v *corev1.PersistentVolume, now time.Time) {
	if v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
		ReleaseVolume(v, now.Add(KeepDeleted))
	}
	v.Status.Phase = corev1.VolumeReleased
}

// Free makes a volume available to any claim, after a user has removed its claim reference.
func Free(v *corev1.PersistentVolume) {
	delete(v.Annotations, AnnotationKeptUntil)
	v.Status.Phase = corev1.VolumeAvailable
}

// Manual returns the description of a manually created volume for its node, or nil for other
// volumes.
func Manual(v *corev1.PersistentVolume) *core.ManualVolume {
	switch s := &v.Spec; {
	case s.Local != nil:
		return &core.ManualVolume{Path: s.Local.Path, Type: corev1.HostPathDirectory, Grouped: true}
	case s.HostPath != nil:
		out := &core.ManualVolume{Path: s.HostPath.Path}
		if s.HostPath.Type != nil {
			out.Type = *s.HostPath.Type
		}
		return out
	case s.NFS != nil:
		return &core.ManualVolume{Path: s.NFS.Path, Server: s.NFS.Server, ReadOnly: s.NFS.ReadOnly, Options: s.MountOptions}
	}
	return nil
}

// Pin ties a hostPath volume without node affinity to the node of its first Pod. It reports whether
// the volume changed.
func Pin(v *corev1.PersistentVolume, node string) bool {
	if v.Spec.HostPath == nil || v.Spec.NodeAffinity != nil {
		return false
	}
	v.Spec.NodeAffinity = OnNode(node)
	return true
}
