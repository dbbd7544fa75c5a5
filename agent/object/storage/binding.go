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
)

// A Stock is what claims can get: the volumes that there are, and the classes by which others are
// made. The zero value is empty.
type Stock struct {
	Classes map[string]*storagev1.StorageClass
	Volumes map[string]*corev1.PersistentVolume
}

// An Offer is what a claim gets that has no volume.
type Offer struct {
	// Volumes are those that suit it, the best first. It gets one of them, if there is one.
	Volumes []*corev1.PersistentVolume
	// Waits is why it gets nothing now, empty if a volume is made for it.
	Waits string
	// Remedy is what a person can do about that.
	Remedy string
	// Early tells that it is bound without waiting for a Pod.
	Early bool
	// Class is the one that it is of, empty if of none, and Found tells whether there is an object
	// of that name.
	Class string
	Found *storagev1.StorageClass
}

// ClassOf returns the name of the class that a claim is of. One that names none is of the default
// class, if there is one.
func (s *Stock) ClassOf(c *corev1.PersistentVolumeClaim) string {
	if c.Spec.StorageClassName != nil {
		return *c.Spec.StorageClassName
	}
	if old := c.Annotations[corev1.BetaStorageClassAnnotation]; old != "" {
		return old
	}
	var newest *storagev1.StorageClass
	for _, one := range s.Classes {
		if IsDefault(one) && (newest == nil || cmp.Or(one.CreationTimestamp.Compare(newest.CreationTimestamp.Time), strings.Compare(newest.Name, one.Name)) > 0) {
			newest = one
		}
	}
	if newest == nil {
		return ""
	}
	return newest.Name
}

// Offer says what a claim without a volume gets.
func (s *Stock) Offer(c *corev1.PersistentVolumeClaim) Offer {
	out := Offer{Class: s.ClassOf(c)}
	out.Found = s.Classes[out.Class]
	out.Early = out.Found == nil || *out.Found.VolumeBindingMode == storagev1.VolumeBindingImmediate
	var misfits []string
	byHand := false // this class has volumes that people make
	for _, name := range slices.Sorted(maps.Keys(s.Volumes)) {
		v := s.Volumes[name]
		if v.Spec.StorageClassName == out.Class && ByHand(v) {
			byHand = true
		}
		why := Misfit(v, c, out.Class)
		if why == "" {
			out.Volumes = append(out.Volumes, v)
		} else if v.Spec.StorageClassName == out.Class && ByHand(v) || name == c.Spec.VolumeName {
			misfits = append(misfits, "persistentvolume "+name+" "+why)
		}
	}
	if len(out.Volumes) > 0 {
		slices.SortStableFunc(out.Volumes, func(a, b *corev1.PersistentVolume) int { return compare(a, b, c) })
		remote := func(v *corev1.PersistentVolume) bool { return Remote(&v.Spec) != "" }
		if remote(out.Volumes[0]) {
			out.Early = true // its Pods wait for the driver, and none is placed that would choose
		} else {
			out.Volumes = slices.DeleteFunc(out.Volumes, remote)
		}
		return out
	}
	switch {
	case c.Spec.VolumeName != "":
		out.Waits = "names persistentvolume " + c.Spec.VolumeName + ", which is missing"
		out.Remedy = "apply that volume; or delete the claim, and apply it without volumeName to get a new one"
		if Provisioned(c.Spec.VolumeName) {
			out.Remedy = RestoreCommand(c.Namespace, c.Name) + "; or delete the claim, and apply it without volumeName to get a new one"
		}
		if s.Volumes[c.Spec.VolumeName] != nil {
			out.Waits, out.Remedy = "names "+misfits[0], "change the volume; or delete the claim, and apply it with another volumeName, or without"
		}
		return out
	case c.Spec.Selector != nil:
		out.Waits, out.Remedy = "waits for a persistentvolume with the labels of its selector", "apply or label one; or delete the claim, and apply it without selector to get a new volume"
	case c.Spec.StorageClassName != nil && *c.Spec.StorageClassName == "":
		out.Waits = "waits for a persistentvolume without a storageClassName, as its own is empty"
		out.Remedy = "apply one; or delete the claim, and apply it without storageClassName to get a new volume"
	case out.Found != nil && out.Found.Provisioner == NoProvisioner, out.Found == nil && out.Class != "" && byHand:
		out.Waits = "waits for a persistentvolume of storageClassName " + out.Class
		out.Remedy = "apply one that suits it; or delete the claim, and apply it without storageClassName to get a new volume"
	default:
		return out
	}
	const most = 3
	if n := len(misfits); n > most {
		misfits = append(misfits[:most], fmt.Sprintf("and %d more do not suit it", n-most))
	}
	if len(misfits) > 0 {
		out.Waits += ": " + strings.Join(misfits, ", ")
	}
	return out
}

// SkipsRetained reports whether a claim ignores the data of a deleted claim with its name. A shared
// claim does so if it gets or waits for another volume, so that it can move to an NFS server.
func (s *Stock) SkipsRetained(c *corev1.PersistentVolumeClaim) bool {
	if !Shared(c) {
		return false
	}
	offer := s.Offer(c)
	return len(offer.Volumes) > 0 || offer.Waits != ""
}

// Misfit says why a claim does not get a volume, empty if it may. class is the one that the claim
// is of.
func Misfit(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim, class string) string {
	size, has := c.Spec.Resources.Requests[corev1.ResourceStorage], v.Spec.Capacity[corev1.ResourceStorage]
	ref := v.Spec.ClaimRef
	named := ref != nil && ref.Namespace == c.Namespace && ref.Name == c.Name
	chosen := named || c.Spec.VolumeName == v.Name && c.Spec.StorageClassName == nil
	switch {
	case v.DeletionTimestamp != nil:
		return "is being deleted"
	case named && !ByHand(v) && c.Spec.VolumeName != v.Name:
		return "has the data of an earlier claim of this name" // which package scheduler gives back, unless it was given up
	case ref != nil && !named && ref.UID != "" && v.Status.Phase == corev1.VolumeReleased:
		return fmt.Sprintf("has the data of the deleted claim %s/%s", ref.Namespace, ref.Name)
	case ref != nil && !named:
		return fmt.Sprintf("belongs to %s/%s", ref.Namespace, ref.Name)
	case c.Spec.VolumeName != "" && c.Spec.VolumeName != v.Name:
		return "is not the one that it names"
	case !chosen && v.Spec.StorageClassName != class:
		return fmt.Sprintf("is of storageClassName %q", v.Spec.StorageClassName)
	case size.Cmp(has) > 0:
		return fmt.Sprintf("holds %s, and not %s", has.String(), size.String())
	}
	for _, mode := range c.Spec.AccessModes {
		if !slices.Contains(v.Spec.AccessModes, mode) {
			return "is not " + string(mode)
		}
	}
	if c.Spec.Selector != nil && !named {
		match, err := metav1.LabelSelectorAsSelector(c.Spec.Selector)
		if err != nil || !match.Matches(labels.Set(v.Labels)) {
			return "lacks labels of its selector"
		}
	}
	return ""
}

// compare puts the better volume for a claim first: the one that names it, then the smallest, and
// of equal ones that whose labels and name are most like its own.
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
		shared(b.Labels, c.Labels)-shared(a.Labels, c.Labels),
		common(b.Name, c.Name)-common(a.Name, c.Name),
		strings.Compare(a.Name, b.Name),
	)
}

// Alike tells whether labels or names say that a volume may be meant for a claim.
func Alike(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	return shared(v.Labels, c.Labels) > 0 || common(v.Name, c.Name) >= 4 || v.Name == c.Name
}

func shared(a, b map[string]string) (n int) {
	for key, value := range a {
		if has, there := b[key]; there && has == value {
			n++
		}
	}
	return n
}

func common(a, b string) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

// A Match is a volume for a claim.
type Match struct {
	Claim  *corev1.PersistentVolumeClaim
	Volume *corev1.PersistentVolume
}

// Match gives volumes to claims that have none, all in one step: claims that fewer volumes suit
// come first, so that no small one takes what only it could leave to a large one. It leaves out
// claims that wait for a Pod or get a new volume.
func (s *Stock) Match(claims []*corev1.PersistentVolumeClaim) []Match {
	choices := map[*corev1.PersistentVolumeClaim]int{}
	for _, c := range claims {
		if offer := s.Offer(c); offer.Early || c.Spec.VolumeName != "" {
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
	left := Stock{Classes: s.Classes, Volumes: maps.Clone(s.Volumes)}
	var out []Match
	for _, c := range order {
		if offer := left.Offer(c); len(offer.Volumes) > 0 {
			out = append(out, Match{c, offer.Volumes[0]})
			delete(left.Volumes, offer.Volumes[0].Name)
		}
	}
	return out
}

// Unbound tells whether a claim is yet to get a volume. v is the one that it names, nil if there
// is none of that name.
func Unbound(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) bool {
	return c.Spec.VolumeName == "" || c.Status.Phase != corev1.ClaimBound && (v == nil || v.Spec.ClaimRef == nil)
}

// Returns tells whether a volume has the data of an earlier claim of the name.
func Returns(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	return v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != "" && v.Spec.ClaimRef.UID != c.UID
}

// Bind writes a match into both objects.
func (m Match) Bind() {
	v, c := m.Volume, m.Claim
	v.Spec.ClaimRef = &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: c.Namespace, Name: c.Name}
	ReclaimVolume(v, c)
	BindClaim(c, v)
}

// Release notes that the claim of a volume that people made is gone. One that is to be deleted
// with it is kept for a while: for a claim of the same name.
func Release(v *corev1.PersistentVolume, now time.Time) {
	if v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
		ReleaseVolume(v, now.Add(KeepDeleted))
	}
	v.Status.Phase = corev1.VolumeReleased
}

// Free notes that any claim may have a volume: a person has removed the one that it had.
func Free(v *corev1.PersistentVolume) {
	delete(v.Annotations, AnnotationKeptUntil)
	v.Status.Phase = corev1.VolumeAvailable
}

// Manual is what a node is told of a volume that people made, nil of any other.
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

// Pin has a folder that is on no certain node stay on the one where its first Pod runs. It answers
// whether that is news.
func Pin(v *corev1.PersistentVolume, node string) bool {
	if v.Spec.HostPath == nil || v.Spec.NodeAffinity != nil {
		return false
	}
	v.Spec.NodeAffinity = OnNode(node)
	return true
}
