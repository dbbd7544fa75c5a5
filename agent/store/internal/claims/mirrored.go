package claims

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

const sizeField = "spec.resources.requests.storage"

// CheckMirrored rejects a new claim or claim template if the cluster cannot provide the
// mirrored volume that it requests. Existing objects may predate the built-in class.
func (ru *Rules) CheckMirrored(w *request.Write) error {
	if w.Before != nil {
		return nil
	}
	subject := describe.Key(object.KeyOf(w.Next))
	var claims []corev1.PersistentVolumeClaim
	switch o := w.Next.(type) {
	case *corev1.PersistentVolumeClaim:
		claims = append(claims, *o)
	case *appsv1.StatefulSet:
		claims = o.Spec.VolumeClaimTemplates
	}
	if len(claims) == 0 {
		return nil
	}
	var set []object.Object
	for _, m := range w.Set.Given {
		if m.Kind.Name == object.KindStorageClass || m.Kind.Name == object.KindPersistentVolume {
			obj := m.Object.(runtime.Object).DeepCopyObject().(object.Object)
			object.Default(obj)
			set = append(set, obj)
		}
	}
	inventory, err := lookup.StorageInventory(ru.Rows(), set)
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
		if w.Kind.Name == object.KindStatefulSet {
			prefix = fmt.Sprintf("spec.volumeClaimTemplates[%d].", i)
		}
		if err := checkMirrorSize(subject, c); err != nil {
			return reject.WithField(prefix+sizeField, err)
		}
	}
	return nil
}

func checkMirrorSize(subject string, c *corev1.PersistentVolumeClaim) error {
	switch size := c.Spec.Resources.Requests.Storage(); {
	case size.CmpInt64(mirrorstate.MinSize) < 0:
		return reject.Errorf(reject.Refused, fmt.Sprintf("request at least %dMi", mirrorstate.MinSize>>20),
			"%s: %s is too small for a mirrored volume, which contains its own file system%s", subject, size, reject.NothingChanged)
	case size.CmpInt64(mirrorstate.MaxSize) > 0:
		return reject.Errorf(reject.Refused, "request a smaller size", "%s: a mirrored volume cannot be larger than %s%s", subject, bytesize.BinaryWithUnit(mirrorstate.MaxSize), reject.NothingChanged)
	}
	return nil
}

// checkMirrorGrowth rejects expanding a mirrored volume beyond the disk of any of its copies.
func (ru *Rules) checkMirrorGrowth(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) error {
	if storage.IsAutomaticVolume(v, c) {
		return ru.checkAutomaticGrowth(c, v)
	}

	recorded, err := object.VolumeStateOf(ru.Rows(), v)
	if err != nil || recorded.Mirror == nil {
		return err
	}
	for _, m := range recorded.Mirror.Members {
		if err := ru.checkDisk(c, m.Node); err != nil {
			return err
		}
	}
	if c.Spec.Resources.Requests.Storage().CmpInt64(mirrorstate.MinSize) < 0 {
		return nil // a converted volume may have a smaller claim
	}
	return checkMirrorSize(describe.Key(object.KeyOf(c)), c)
}

// checkAutomaticGrowth allows what a directory would allow. The mirrors reserve nothing.
func (ru *Rules) checkAutomaticGrowth(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) error {
	if err := ru.checkDisk(c, storage.VolumeNode(v)); err != nil {
		return err
	}
	if c.Spec.Resources.Requests.Storage().CmpInt64(mirrorstate.MaxSize) <= 0 {
		return nil
	}
	return checkMirrorSize(describe.Key(object.KeyOf(c)), c)
}

// mirroredWarnings warns about a new claim that gets a mirrored volume.
func (ru *Rules) mirroredWarnings(c *corev1.PersistentVolumeClaim, subject string) (out []string) {
	if c.Annotations[storage.AnnotationMirrored] != "" {
		out = append(out, subject+": "+storage.AnnotationMirrored+" has no effect, because the claim's class always mirrors")
	}
	if storage.Shared(c) {
		out = append(out, subject+": a mirrored volume is mounted on one node at a time, so all its Pods run on that node; to share files between nodes, use an NFS PersistentVolume")
	}
	if len(ru.Rows().List(object.KindNode, "", "")) < storage.MinMirrorNodes {
		out = append(out, fmt.Sprintf("%s: the volume has only one copy until the cluster has %d nodes", subject, storage.MinMirrorNodes))
	}
	return out
}
