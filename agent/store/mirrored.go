package store

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

const sizeField = "spec.resources.requests.storage"

// builtinStorageClass returns a row for the class "mirrored", which is not stored. It returns none
// if name selects another class, or if a stored class takes precedence.
func (s *Store) builtinStorageClass(name string) []*state.Row {
	_, stored := s.state().Get(state.Key{Kind: object.KindStorageClass, Name: storage.ClassMirrored})
	if stored || name != "" && name != storage.ClassMirrored {
		return nil
	}
	class := &storagev1.StorageClass{Provisioner: storage.MirroredProvisioner, AllowVolumeExpansion: new(true)}
	class.Name = storage.ClassMirrored
	class.UID = storage.ClassMirrored
	object.Default(class)
	encoded, err := object.Encode(class)
	if err != nil {
		return nil // unreachable: the class is constant
	}
	return []*state.Row{state.RowOf(encoded)}
}

// checkMirrored rejects a new claim or claim template if the cluster cannot provide the
// mirrored volume that it requests. Existing objects may predate the built-in class.
func (s *Store) checkMirrored(w *write) error {
	if w.before != nil {
		return nil
	}
	subject := describeKey(object.KeyOf(w.next))
	var claims []corev1.PersistentVolumeClaim
	switch o := w.next.(type) {
	case *corev1.PersistentVolumeClaim:
		claims = append(claims, *o)
	case *appsv1.StatefulSet:
		claims = o.Spec.VolumeClaimTemplates
	}
	if len(claims) == 0 {
		return nil
	}
	var set []object.Object
	for _, m := range w.batch.given {
		if m.Kind.Name == object.KindStorageClass || m.Kind.Name == object.KindPersistentVolume {
			obj := m.Object.(runtime.Object).DeepCopyObject().(object.Object)
			object.Default(obj)
			set = append(set, obj)
		}
	}
	inventory, err := s.storageInventory(set)
	if err != nil {
		return err
	}
	for i := range claims {
		c := &claims[i]
		prefix := ""
		if !inventory.Mirrors(c) || inventory.Automatic(c) {
			continue
		}
		if offer := inventory.Offer(c); len(offer.Volumes) > 0 || offer.WaitReason != "" {
			continue // no volume is provisioned
		}
		if w.kind.Name == object.KindStatefulSet {
			prefix = fmt.Sprintf("spec.volumeClaimTemplates[%d].", i)
		}
		if err := checkMirrorSize(subject, c); err != nil {
			return withField(prefix+sizeField, err)
		}
	}
	return nil
}

func checkMirrorSize(subject string, c *corev1.PersistentVolumeClaim) error {
	switch size := c.Spec.Resources.Requests.Storage(); {
	case size.CmpInt64(mirrorstate.MinSize) < 0:
		return errorf(Refused, fmt.Sprintf("request at least %dMi", mirrorstate.MinSize>>20),
			"%s: %s is too small for a mirrored volume, which contains its own file system%s", subject, size, nothingChanged)
	case size.CmpInt64(mirrorstate.MaxSize) > 0:
		return errorf(Refused, "request a smaller size", "%s: a mirrored volume cannot be larger than %s%s", subject, bytesize.BinaryWithUnit(mirrorstate.MaxSize), nothingChanged)
	}
	return nil
}

// checkMirrorGrowth rejects expanding a mirrored volume beyond the disk of any of its copies.
func (s *Store) checkMirrorGrowth(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) error {
	if storage.IsAutomaticVolume(v, c) {
		return s.checkAutomaticGrowth(c, v)
	}

	recorded, err := object.VolumeStateOf(s.state(), v)
	if err != nil || recorded.Mirror == nil {
		return err
	}
	for _, m := range recorded.Mirror.Members {
		if err := s.checkDisk(c, m.Node); err != nil {
			return err
		}
	}
	if c.Spec.Resources.Requests.Storage().CmpInt64(mirrorstate.MinSize) < 0 {
		return nil // a converted volume may have a smaller claim
	}
	return checkMirrorSize(describeKey(object.KeyOf(c)), c)
}

// checkAutomaticGrowth allows what a directory would allow. The mirrors reserve nothing.
func (s *Store) checkAutomaticGrowth(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) error {
	if err := s.checkDisk(c, storage.VolumeNode(v)); err != nil {
		return err
	}
	if c.Spec.Resources.Requests.Storage().CmpInt64(mirrorstate.MaxSize) <= 0 {
		return nil
	}
	return checkMirrorSize(describeKey(object.KeyOf(c)), c)
}

// mirroredWarnings warns about a new claim that gets a mirrored volume.
func (s *Store) mirroredWarnings(c *corev1.PersistentVolumeClaim, subject string) (out []string) {
	if c.Annotations[storage.AnnotationMirrored] != "" {
		out = append(out, subject+": "+storage.AnnotationMirrored+" has no effect, because the claim's class always mirrors")
	}
	if storage.Shared(c) {
		out = append(out, subject+": a mirrored volume is mounted on one node at a time, so all its Pods run on that node; to share files between nodes, use an NFS PersistentVolume")
	}
	if len(s.state().List(object.KindNode, "", "")) < storage.MinMirrorNodes {
		out = append(out, fmt.Sprintf("%s: the volume has only one copy until the cluster has %d nodes", subject, storage.MinMirrorNodes))
	}
	return out
}

// WillMirror reports whether a claim that has no volume yet is expected to get a mirrored one.
func (s *Store) WillMirror(c *corev1.PersistentVolumeClaim) (bool, error) {
	inventory, err := s.storageInventory(nil)
	if err != nil || !inventory.Mirrors(c) {
		return false, err
	}
	if !inventory.Automatic(c) {
		return true, nil
	}

	support, err := s.VolumeSupport()
	return err == nil && support.AutomaticObstacle() == "", err
}
